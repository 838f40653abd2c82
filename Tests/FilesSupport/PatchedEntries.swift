import StreamDiffCore
import Testing
import StreamDiffSession

/// Sorted entries in memory, between which patches are encoded.
struct PatchedEntries: SyncSource, DeltaBase {
  var entries: [[UInt8]: [UInt8]]
  let records: [DigestRecord]
  let tree: MerkleTree

  init(_ entries: [[UInt8]: [UInt8]]) {
    self.entries = entries
    var hash = SHA256()
    var builder = MerkleTreeBuilder()
    var records: [DigestRecord] = []
    for (key, value) in entries.sorted(by: { KeyOrder.precedes($0.key, $1.key) }) {
      let digest = EntryDigest.of(key: key, value: value, using: &hash)
      builder.append(key: key, digest: digest, valueBytes: value.count)
      records.append(DigestRecord(key: key, digest: digest, valueBytes: value.count))
    }
    self.records = records
    tree = builder.finish()
  }

  /// Lays out files, given by their pieces, as a push does.
  init(files: [String: [[UInt8]]]) {
    var entries: [[UInt8]: [UInt8]] = [:]
    for (name, pieces) in files {
      let path = Array(name.utf8)
      func add(_ value: [UInt8], tag: UInt8) -> [UInt8] {
        let digest = SHA256.digest(value).bytes
        entries[path + [0, tag] + digest] = value
        return digest + [UInt8](littleEndian: UInt32(value.count))
      }
      var items = pieces.map { add($0, tag: 2) }
      if pieces.count > 1024 {
        var page: [UInt8] = []
        for (index, item) in exchange(&items, with: []).enumerated() {
          page += item
          let isEnd = page.count >= 256 * 36 && item[31] == 0 && item[30] & 1 == 0
          if isEnd || page.count == 2048 * 36 || index == pieces.count - 1 {
            items.append(add(exchange(&page, with: []), tag: 1))
          }
        }
      }
      var record: [UInt8] = [1, 1, 0, 0xa4, 1, pieces.count > 1024 ? 1 : 0]
      record.append(littleEndian: UInt64(pieces.reduce(0) { $0 + $1.count }))
      record.append(littleEndian: UInt32(items.count))
      entries[path + [0]] = record + items.joined()
    }
    self.init(entries)
  }

  static func pieces(of content: [UInt8]) -> [[UInt8]] {
    var (pieces, rest) = ([[UInt8]](), content[...])
    while !rest.isEmpty {
      let length = FastCDC.cut(rest.span.bytes)
      pieces.append(Array(rest.prefix(length)))
      rest.removeFirst(length)
    }
    return pieces
  }

  var index: LogIndex { .zero }

  func readRecords(from lower: [UInt8], to upper: [UInt8]?, limit: Int, into found: inout [DigestRecord]) {
    let range = KeyRange(from: lower, to: upper)
    let start = records.partitioningIndex { !KeyOrder.precedes($0.key, lower) }
    found += records[start...].prefix(limit).prefix { range.contains($0.key) }
  }

  func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
    for (index, key) in keys.enumerated() {
      guard let value = entries[key] else { throw SyncLocalError(.sourceChanged, "a value is gone") }
      try visit(index, value.span.bytes)
    }
  }

  func expectations(of keys: [[UInt8]]) -> [StreamDiffCore.Expectation] { keys.map { _ in .any } }

  func patch(to new: PatchedEntries, _ kind: KeyspaceKind) throws -> [UInt8] {
    var patch: [UInt8] = []
    let encoder = try RootPatchEncoder(from: self, to: new, kind: kind)
    try encoder.encode { bytes, _ in patch += bytes }
    return patch
  }

  /// Decodes a patch in parts, and checks that each change is a real one and occurs once.
  func applying(
    _ patch: [UInt8], _ kind: KeyspaceKind, partBytes: Int = 1 << 16,
    limits: PieceListLimits = PieceListLimits()
  ) throws -> PatchedEntries {
    var decoder = RootPatchDecoder(base: self, root: tree.root, kind: kind, limits: limits)
    var result = entries
    var changed: Set<[UInt8]> = []
    var announced: [DigestRecord] = []
    for start in stride(from: 0, to: patch.count, by: partBytes) {
      try decoder.decode(Array(patch[start...].prefix(partBytes))) { change in
        switch change.put?.value {
        case .bytes(let value): result[change.key] = value
        case .copy(let source): result[change.key] = entries[source]
        case nil: result[change.key] = nil
        }
        let isFirst = changed.insert(change.key).inserted
        if !isFirst || result[change.key] == entries[change.key] { Issue.record("a needless change") }
        if let record = change.put?.record { announced.append(record) }
      }
    }
    let header = try decoder.finish()
    let patched = PatchedEntries(result)
    let areRecordsRight = Set(announced).isSubset(of: patched.records)
    #expect(areRecordsRight && patched.tree.root == header.to.root)
    return patched
  }
}

/// A part of the patch format that only some content uses.
enum PatchFeature {
  case denseFrames, wordFrames, deflateFrames, heldPieces

  /// Finds the features in the frames of a valid patch.
  static func all(in patch: [UInt8]) throws -> Set<PatchFeature> {
    var rest = patch.dropFirst(RootPatchHeader.byteCount)
    func take(_ count: Int) -> [UInt8] {
      defer { rest = rest.dropFirst(count) }
      return Array(rest.prefix(count))
    }
    var features: Set<PatchFeature> = []
    while !rest.isEmpty {
      let sizes: [Int] = (0..<4).map { _ in take(4).reversed().reduce(0) { $0 << 8 | Int($1) } }
      let plan = try PrefixCodec.decompress(take(sizes[2]), prefix: [], plainBytes: sizes[0])
      for case .take in try RootPatchPlan(decoding: plan).steps { features.insert(.heldPieces) }
      let data = take(sizes[3])
      if DenseCodec.kind(of: data) == .dense { features.insert(.denseFrames) }
      if DenseCodec.kind(of: data) == .words { features.insert(.wordFrames) }
      if DeflateFrame.isOne(data) { features.insert(.deflateFrames) }
      _ = take(Digest.byteCount)
    }
    return features
  }
}

extension RootPatchEncoder {
  /// Encodes the patch whatever its size.
  func encode(write: @escaping (_ bytes: [UInt8], _ contentBytes: Int) throws -> Void) throws {
    try stream(onlyIfItPays: false) { try write($0.bytes, $0.contentBytes) }
  }
}
