package import StreamDiffCore
import StreamDiffWire

/// A source without its excluded entries, with a tree of its own.
package struct PartialContent<Source: SyncSource>: SyncSource {
  private let source: Source
  private let exclusions: Exclusions
  private let isDirectory: Bool
  /// The keys that may be included, in key order.
  private let ranges: [KeyRange]
  package let tree: MerkleTree

  /// Reads the digest records of the selected paths, or all of them without a selection. It reads page by page on the pool, so
  /// that others get their turn and a client that has gone is noticed.
  /// - Throws: `GRPCStatus` if a selected path does not exist.
  package init(
    _ source: Source, without exclusions: Exclusions, isDirectory: Bool, on pool: ReadPool,
    sharing trees: FilteredTrees? = nil
  ) async throws {
    (self.source, self.exclusions, self.isDirectory) = (source, exclusions, isDirectory)
    let ranges = exclusions.selection?.ranges ?? [.all]
    self.ranges = ranges
    let build = {
      try await Self.tree(of: source, in: ranges, without: exclusions, isDirectory: isDirectory, on: pool)
    }
    if let trees {
      let key = FilteredTrees.Key(root: source.tree.root, without: exclusions, isDirectory: isDirectory)
      tree = try await trees.tree(for: key, of: source.tree, build: build)
    } else {
      tree = try await build()
    }
  }

  private static func tree(
    of source: Source, in ranges: [KeyRange], without exclusions: Exclusions, isDirectory: Bool,
    on pool: ReadPool
  ) async throws -> MerkleTree {
    if let selection = exclusions.selection {
      try await pool.run { try Self.check(selection, in: source, isDirectory: isDirectory) }
    }
    var builder = MerkleTreeBuilder()
    var next: [UInt8]? = []
    while let start = next {
      let (included, following) = try await pool.run {
        try Self.page(
          of: source, in: ranges, from: start, to: nil, without: exclusions, isDirectory: isDirectory)
      }
      for record in included {
        builder.append(key: record.key, digest: record.digest, valueBytes: record.valueBytes)
      }
      try Task.checkCancellation()
      next = following
    }
    return builder.finish()
  }

  package var index: LogIndex { source.index }
  package var pushState: PushState { source.pushState }
  /// Includes the deadlines of excluded keys.
  package var deadlines: (any SyncSource)? { source.deadlines }

  package func readRecords(
    from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord]
  ) throws {
    var room = limit
    var next: [UInt8]? = lower
    while room > 0, let start = next {
      let (included, following) = try Self.page(
        of: source, in: ranges, from: start, to: upper, without: exclusions, isDirectory: isDirectory)
      records += included.prefix(room)
      room -= min(room, included.count)
      next = following
    }
  }

  package func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws
  {
    try source.readValues(of: keys, visit)
  }

  package func readLists(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws
  {
    try source.readLists(of: keys, visit)
  }

  /// A mistyped path must not look like an empty directory, which a pull would copy by deleting.
  private static func check(_ selection: PathSelection, in source: Source, isDirectory: Bool) throws {
    guard isDirectory else { throw GRPCStatus(.failedPrecondition, Exclusions.pathsNeedDirectory) }
    for path in selection.paths {
      if try source.hasRecord(of: path) || source.hasRecord(of: path + [UInt8(ascii: "/")]) { continue }
      let note = path.contains(where: { "*?[".utf8.contains($0) }) ? " (paths are not patterns)" : ""
      throw GRPCStatus(
        .notFound, "--path: the keyspace has no \(printable(path))\(note); `streamdiff ls` lists its paths")
    }
  }

  /// - Returns: the records of a page that are not excluded, and the key at which the next page begins.
  private static func page(
    of source: Source, in ranges: [KeyRange], from lower: [UInt8], to upper: [UInt8]?,
    without exclusions: Exclusions,
    isDirectory: Bool
  ) throws -> (included: [DigestRecord], next: [UInt8]?) {
    var page: [DigestRecord] = []
    for range in ranges where page.count < SyncLimits.recordsPerRead {
      let part = KeyRange(
        from: KeyOrder.precedes(range.lower, lower) ? lower : range.lower,
        to: [range.upper, upper].compactMap(\.self).min { KeyOrder.precedes($0, $1) })
      guard !part.isEmpty else { continue }
      try source.readRecords(
        from: part.lower, to: part.upper, limit: SyncLimits.recordsPerRead - page.count, into: &page)
    }
    let next = page.count < SyncLimits.recordsPerRead ? nil : page.last.map { $0.key + [0] }
    // A file's pieces follow its record.
    var last: (path: ArraySlice<UInt8>, isExcluded: Bool)?
    page.removeAll { record in
      let path = isDirectory ? DirectoryKey.path(of: record.key) : record.key[...]
      if let last, last.path.elementsEqual(path) { return last.isExcluded }
      let isExcluded = exclusions.contains(path)
      last = (path, isExcluded)
      return isExcluded
    }
    return (page, next)
  }
}

extension Exclusions {
  package static let pathsNeedDirectory =
    "--path selects paths of a directory keyspace; for keys, use --exclude"
}

extension PartialContent: DeltaBase where Source: DeltaBase {
  package func expectations(of keys: [[UInt8]]) throws -> [Expectation] { try source.expectations(of: keys) }
}

/// Serves a client that only compares.
package struct ComparedSink<Content: SyncContent>: SyncSink {
  private let compared: Content

  package init(compared: Content) { self.compared = compared }

  package func content() async throws -> any SyncContent { compared }

  package func apply(
    _ run: OperationRun, done: @escaping @Sendable (Result<AppliedRun, any Error>) -> Void
  ) async throws {
    throw SyncProtocolError(.refused, "what is only compared is not changed")
  }

  package func seal() async throws -> any SyncContent { compared }
}
