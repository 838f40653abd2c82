package import StreamDiffCore

/// A source without its excluded entries, with a tree of its own.
package struct PartialContent<Source: SyncSource>: SyncSource {
  private let source: Source
  private let exclusions: Exclusions
  private let isDirectory: Bool
  package let tree: MerkleTree

  /// Reads all digest records of the source, page by page on the pool, so that others get their turn and a client that
  /// has gone is noticed.
  package init(
    _ source: Source, without exclusions: Exclusions, isDirectory: Bool, on pool: ReadPool
  ) async throws {
    (self.source, self.exclusions, self.isDirectory) = (source, exclusions, isDirectory)
    var builder = MerkleTreeBuilder()
    var next: [UInt8]? = []
    while let start = next {
      let (included, following) = try await pool.run {
        try Self.page(of: source, from: start, to: nil, without: exclusions, isDirectory: isDirectory)
      }
      for record in included {
        builder.append(key: record.key, digest: record.digest, valueBytes: record.valueBytes)
      }
      try Task.checkCancellation()
      next = following
    }
    tree = builder.finish()
  }

  package var index: LogIndex { source.index }
  package var pushState: PushState { source.pushState }

  package func readRecords(
    from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord]
  ) throws {
    var room = limit
    var next: [UInt8]? = lower
    while room > 0, let start = next {
      let (included, following) = try Self.page(
        of: source, from: start, to: upper, without: exclusions, isDirectory: isDirectory)
      records += included.prefix(room)
      room -= min(room, included.count)
      next = following
    }
  }

  package func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws
  {
    try source.readValues(of: keys, visit)
  }

  /// - Returns: the records of a page that are not excluded, and the key at which the next page begins.
  private static func page(
    of source: Source, from lower: [UInt8], to upper: [UInt8]?, without exclusions: Exclusions,
    isDirectory: Bool
  ) throws -> (included: [DigestRecord], next: [UInt8]?) {
    var page: [DigestRecord] = []
    try source.readRecords(from: lower, to: upper, limit: SyncLimits.recordsPerRead, into: &page)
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
