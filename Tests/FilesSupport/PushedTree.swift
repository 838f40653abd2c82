import StreamDiffCore
import StreamDiffSession

/// A small directory tree as a push sends it: made from a seed, with names that change their kind.
struct PushedTree: SyncSource {
  /// The file or directory that a pull creates for a path.
  enum File: Hashable {
    case directory(mode: UInt16)
    case file(mode: UInt16, [UInt8])
  }

  private(set) var entries: [[UInt8]: [UInt8]] = [:]
  private(set) var files: [[UInt8]: File] = [:]
  let records: [DigestRecord]
  let tree: MerkleTree
  var index: LogIndex { .zero }

  init(using random: inout some RandomNumberGenerator) {
    Self.fill([], depth: 0, &files, &random)
    for (path, file) in files { Self.add(path, file, to: &entries) }
    (records, tree) = Self.digests(of: entries)
  }

  static func digests(of entries: [[UInt8]: [UInt8]]) -> ([DigestRecord], MerkleTree) {
    var hash = SHA256()
    var builder = MerkleTreeBuilder()
    let records = entries.keys.sorted { $0.lexicographicallyPrecedes($1) }.map { key in
      let value = entries[key] ?? []
      return DigestRecord(
        key: key, digest: EntryDigest.of(key: key, value: value, using: &hash), valueBytes: value.count)
    }
    for record in records {
      builder.append(key: record.key, digest: record.digest, valueBytes: record.valueBytes)
    }
    return (records, builder.finish())
  }

  /// `a-` sorts between `a` and `a/`.
  private static let names = ["a", "a-", "b"].map { Array($0.utf8) }

  private static func fill(
    _ directory: [UInt8], depth: Int, _ files: inout [[UInt8]: File],
    _ random: inout some RandomNumberGenerator
  ) {
    for name in names {
      let mode: UInt16 = Bool.random(using: &random) ? 0o755 : 0o700
      switch Int.random(in: 0..<6, using: &random) {
      case 0, 1: break
      case 2 where depth < 2, 3 where depth < 2:
        let path = directory + name + [UInt8(ascii: "/")]
        files[path] = .directory(mode: mode)
        fill(path, depth: depth + 1, &files, &random)
      default:
        let pieces = Int.random(in: 0...3, using: &random)
        files[directory + name] = .file(
          mode: mode, (0..<pieces).map { _ in .random(in: 1...5, using: &random) })
      }
    }
  }

  /// Each byte of a file is a piece; two and more are listed by parts, of which each lists one or two.
  private static func add(_ path: [UInt8], _ file: File, to entries: inout [[UInt8]: [UInt8]]) {
    func little(_ number: some FixedWidthInteger) -> [UInt8] {
      withUnsafeBytes(of: number.littleEndian) { Array($0) }
    }
    func item(_ bytes: [UInt8]) -> [UInt8] { SHA256.digest(bytes).bytes + little(UInt32(bytes.count)) }
    switch file {
    case .directory(let mode): entries[DirectoryKey.record(path)] = [1, 2, 0] + little(mode)
    case .file(let mode, let bytes):
      for byte in bytes { entries[DirectoryKey.piece(path, SHA256.digest([byte]))] = [byte] }
      var list = bytes.map { item([$0]) }
      let depth: UInt8 = bytes.count > 1 ? 1 : 0
      if depth == 1 {
        let parts = [list[0] + list[1]] + list.dropFirst(2)
        for part in parts { entries[DirectoryKey.page(path, SHA256.digest(part))] = part }
        list = parts.map(item)
      }
      entries[DirectoryKey.record(path)] =
        [1, 1, 0] + little(mode) + [depth] + little(UInt64(bytes.count)) + little(UInt32(list.count))
        + list.joined()
    }
  }

  func readRecords(
    from lower: [UInt8], to upper: [UInt8]?, limit: Int, into found: inout [DigestRecord]
  ) throws {
    found += Self.page(of: records, from: lower, to: upper).prefix(limit)
  }

  static func page(of records: [DigestRecord], from lower: [UInt8], to upper: [UInt8]?) -> [DigestRecord] {
    records.filter { record in
      !record.key.lexicographicallyPrecedes(lower)
        && (upper.map { record.key.lexicographicallyPrecedes($0) } ?? true)
    }
  }

  func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
    for (index, key) in keys.enumerated() {
      let value = entries[key] ?? []
      try visit(index, value.span.bytes)
    }
  }
}

extension PushedTree {
  struct Unreadable: Error, CustomStringConvertible {
    let description: String
  }

  /// Reads a keyspace as a pull into an empty directory does.
  /// - Throws: `Unreadable` where the pull would fail.
  static func read(_ entries: [[UInt8]: [UInt8]]) throws -> [[UInt8]: File] {
    var files: [[UInt8]: File] = [:]
    for (key, value) in entries where key.firstIndex(of: 0) == key.count - 1 {
      let path = Array(key.dropLast())
      func fail(_ what: String) -> Unreadable { Unreadable(description: "\(printable(path)): \(what)") }
      let name = path.last == UInt8(ascii: "/") ? Array(path.dropLast()) : path
      if let slash = name.lastIndex(of: UInt8(ascii: "/")) {
        guard entries[DirectoryKey.record(Array(name[...slash]))] != nil else { throw fail("no directory") }
      }
      let record = try DirectoryRecord(decoding: value, path: path)
      switch record.content {
      case .link: throw fail("a link that nobody pushed")
      case .directory:
        guard entries[DirectoryKey.record(name)] == nil else { throw fail("a file and a directory") }
        files[path] = .directory(mode: record.mode)
      case .file(let depth, _, var items):
        if depth == 1 {
          items = try items.flatMap { item in
            guard let part = entries[DirectoryKey.page(path, item.digest)],
              let list = PieceList.decode(page: part)
            else { throw fail("a part is missing") }
            return list
          }
        }
        let bytes = try items.flatMap { item in
          guard let piece = entries[DirectoryKey.piece(path, item.digest)] else {
            throw fail("a piece is missing")
          }
          return piece
        }
        files[path] = .file(mode: record.mode, bytes)
      }
    }
    return files
  }
}
