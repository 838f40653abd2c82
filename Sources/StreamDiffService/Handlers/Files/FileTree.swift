import StreamDiffCore
import StreamDiffStorage
import StreamDiffFiles
import StreamDiffWire

/// A directory keyspace in one view, read as files. Its methods block, and each does a bounded amount of work.
struct FileTree: Sendable {
  struct Entry: Sendable {
    var info: FileInfo
    /// `nil` for a directory without one.
    var record: DirectoryRecord?

    /// `nil` for a directory or a link.
    func walk(_ range: Range<UInt64>? = nil) -> PieceWalk? {
      record.flatMap { PieceWalk($0, at: info.path, range: range) }
    }
  }

  /// A file's record lists content that the keyspace does not have.
  struct MissingContent: Error {
    let path: [UInt8]
  }

  /// The limit for the keys and records of a listing's page, before the entry that exceeds it.
  private static let pageBytes = 256 << 10
  /// What an entry adds to a page besides its key and its record.
  private static let entryOverhead = 64
  /// Keys that a listing reads after each seek. Small files have two each, and a seek costs about as much as ten. On disk it
  /// costs much more, so a listing reads further ahead while it finds small files.
  private static let keysPerSeek: ClosedRange<Int> = 32...1024
  private static let keysPerPage: Int = 32 << 10
  private static let slash = UInt8(ascii: "/")

  private let name: KeyspaceName
  private let get: @Sendable ([UInt8]) throws -> [UInt8]?
  private let getAll: @Sendable ([[UInt8]]) throws -> [[UInt8]?]
  private let records: @Sendable ([(lower: [UInt8], upper: [UInt8]?)], _ limit: Int) throws -> [DigestRecord]

  init(_ view: StateView, of name: KeyspaceName) throws(GRPCStatus) {
    guard let keyspace = view.keyspace(named: name) else {
      throw GRPCStatus(missing: name)
    }
    try Self.check(keyspace.kind, of: name)
    self.name = name
    get = { try view.get($0, in: keyspace) }
    getAll = { keys in
      var values: [[UInt8]?] = []
      try view.visitValues(of: keys, in: keyspace) { _, value in values.append(value.map { Array($0) }) }
      return values
    }
    records = { try view.digests(in: keyspace, ranges: $0, limit: $1) }
  }

  init(_ version: BackupEntries) throws(GRPCStatus) {
    try Self.check(version.kind, of: version.name)
    name = version.name
    get = { try version.value(of: $0) }
    getAll = { try $0.map(version.value) }
    records = { ranges, limit in
      var found: [DigestRecord] = []
      for range in ranges {
        try version.readRecords(from: range.lower, to: range.upper, limit: limit - found.count, into: &found)
      }
      return found
    }
  }

  private static func check(_ kind: KeyspaceKind, of name: KeyspaceName) throws(GRPCStatus) {
    guard kind != .directory else { return }
    throw GRPCStatus(.failedPrecondition, "keyspace \(name) holds keys, not files: use scan or get")
  }

  // MARK: Entries

  /// - Parameter path: that of a directory may lack its "/".
  func entry(at path: [UInt8]) throws -> Entry {
    let namesDirectory = path.isEmpty || path.last == Self.slash
    if !namesDirectory, let file = try recorded(path) { return file }
    let directory = namesDirectory ? path : path + [Self.slash]
    if let entry = try recorded(directory) { return entry }
    guard try path.isEmpty || !keys(from: directory, in: directory, limit: 1).isEmpty else {
      throw GRPCStatus(.notFound, "\(printable(path.prefix(1024))) is not in \(name)")
    }
    return Self.unrecorded(directory)
  }

  private func recorded(_ path: [UInt8]) throws -> Entry? {
    try get(DirectoryKey.record(path)).map { try Self.entry(at: path, recordedAs: $0) }
  }

  private static func entry(at path: [UInt8], recordedAs value: [UInt8]?) throws -> Entry {
    // Clients join listed paths to their own, so a listing has none that a pull would refuse.
    _ = try DirectoryKey(decoding: DirectoryKey.record(path).span)
    guard let value else { return unrecorded(path) }
    let record = try DirectoryRecord(decoding: value, path: path)
    return Entry(info: FileInfo(path: path, record, encoded: value), record: record)
  }

  private static func unrecorded(_ directory: [UInt8]) -> Entry {
    var info = FileInfo(path: directory, kind: .directory)
    info.isIncomplete = !directory.isEmpty
    return Entry(info: info)
  }

  // MARK: Listings

  /// A listing of one directory, and how far it has come.
  struct Listing: Sendable {
    fileprivate let directory: [UInt8]
    private let isRecursive: Bool
    fileprivate var remaining: Int
    /// The first key that the listing has not passed; `nil` at its end.
    fileprivate var cursor: [UInt8]?
    fileprivate var keysPerSeek: Int = FileTree.keysPerSeek.lowerBound

    var isFinished: Bool { cursor == nil || remaining == 0 }

    /// - Parameter after: the last path of an earlier listing, or empty.
    init(of directory: [UInt8], isRecursive: Bool, after: [UInt8], limit: Int) {
      self.directory = directory
      self.isRecursive = isRecursive
      remaining = limit
      if !KeyOrder.precedes(directory, after) {
        cursor = directory + [1]
      } else if after.starts(with: directory) {
        pass(listedPath(of: after))
      }
    }

    /// The path under which the listing shows a key: its own, or that of the subdirectory that holds it.
    fileprivate func listedPath(of key: [UInt8]) -> [UInt8] {
      let path = DirectoryKey.path(of: key)
      guard !isRecursive, let end = path.dropFirst(directory.count).firstIndex(of: FileTree.slash) else {
        return Array(path)
      }
      return Array(path[...end])
    }

    fileprivate func standsForSubtree(_ path: [UInt8]) -> Bool { !isRecursive && path.last == FileTree.slash }

    /// Moves past the keys of a listed path, which all continue it with a NUL or lie in its subtree.
    fileprivate mutating func pass(_ path: [UInt8]) {
      cursor = standsForSubtree(path) ? FileTree.end(of: path) : path + [1]
    }
  }

  /// The next entries of a listing. It seeks past pieces and subdirectories, and reads no value that it does not return.
  func page(of listing: inout Listing) throws -> [Entry] {
    let paths = try nextPaths(of: &listing)
    return try zip(paths, getAll(paths.map { DirectoryKey.record($0) })).compactMap { path, value in
      value != nil || listing.standsForSubtree(path) ? try Self.entry(at: path, recordedAs: value) : nil
    }
  }

  private func nextPaths(of listing: inout Listing) throws -> [[UInt8]] {
    var paths: [[UInt8]] = []
    var bytes = 0
    var spareKeys = Self.keysPerPage
    while spareKeys > 0, let start = listing.cursor {
      let (limit, earlier) = (listing.keysPerSeek, paths.count)
      let found = try keys(from: start, in: listing.directory, limit: limit)
      spareKeys -= limit
      for stored in found where listing.cursor.map({ !KeyOrder.precedes(stored.key, $0) }) == true {
        let path = listing.listedPath(of: stored.key)
        listing.pass(path)
        if stored.key == DirectoryKey.record(path) {
          bytes += stored.valueBytes
        } else if !listing.standsForSubtree(path) {
          continue  // an unfinished push has deleted the record of these pieces
        }
        paths.append(path)
        bytes += path.count + Self.entryOverhead
        listing.remaining -= 1
        if listing.remaining == 0 || bytes >= Self.pageBytes { return paths }
      }
      if found.count < limit { listing.cursor = nil }
      let hasSmallFiles = 10 * (paths.count - earlier) >= limit
      listing.keysPerSeek =
        hasSmallFiles ? min(2 * limit, Self.keysPerSeek.upperBound) : Self.keysPerSeek.lowerBound
    }
    return paths
  }

  private func keys(from start: [UInt8], in directory: [UInt8], limit: Int) throws -> [DigestRecord] {
    try records([(lower: start, upper: Self.end(of: directory))], limit)
  }

  /// The first key after a directory's subtree; `nil` for the top directory.
  private static func end(of directory: [UInt8]) -> [UInt8]? {
    directory.isEmpty ? nil : directory.dropLast() + [slash + 1]
  }

  // MARK: Content

  /// The next bytes of a walk, which may be none.
  func read(_ walk: inout PieceWalk, maximumBytes: Int) throws -> [UInt8] {
    var data: [UInt8] = []
    for part in try step(&walk, maximumBytes: maximumBytes) {
      data += try value(DirectoryKey.piece(walk.path, part.piece.digest), part.piece, of: walk.path)[
        part.bytes]
    }
    return data
  }

  /// Checks that the next pieces of a walk exist, without reading them.
  /// - Returns: how many pieces it checked.
  /// - Throws: `MissingContent`.
  func checkPieces(_ walk: inout PieceWalk) throws -> Int {
    let path = walk.path
    let keys = Set(try step(&walk, maximumBytes: .max).map(\.piece.digest))
      .map { DirectoryKey.piece(path, $0) }.sorted { KeyOrder.precedes($0, $1) }
    let ranges = keys.map { (lower: $0, upper: Optional($0 + [0])) }
    guard try keys.isEmpty || records(ranges, keys.count).count == keys.count else {
      throw MissingContent(path: path)
    }
    return keys.count
  }

  private func step(_ walk: inout PieceWalk, maximumBytes: Int) throws -> [PieceWalk.Part] {
    let path = walk.path
    return try walk.step(maximumBytes: maximumBytes) {
      try value(DirectoryKey.page(path, $0.digest), $0, of: path)
    }
  }

  /// The view has checked the value against what was pushed. This also checks it against the file's record.
  private func value(_ key: [UInt8], _ item: DirectoryRecord.Item, of path: [UInt8]) throws -> [UInt8] {
    guard let value = try get(key) else { throw MissingContent(path: path) }
    guard value.count == item.length, SHA256.digest(value) == item.digest else {
      throw FileError(.malformed, path: printable(path), "a piece is not what its digest says")
    }
    return value
  }
}
