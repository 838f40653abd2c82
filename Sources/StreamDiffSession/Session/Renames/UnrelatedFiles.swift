import StreamDiffCore

/// The deleted and the new files of a round that share no content. `FileSuccession` may still pair them.
package struct UnrelatedFiles: Sendable {
  /// Reads the sizes of files in the version that a push replaces; `nil` unless that version stays retained afterwards.
  package typealias RetainedSizes = @Sendable (_ paths: [[UInt8]]) async throws -> [[UInt8]: UInt64]?

  /// The number of deleted files whose sizes are read although they cannot have a successor. Each read is a request.
  private static let measuredFiles: Int = 1000

  var deleted: [Renames.Move] = []
  var added: [(path: [UInt8], pieces: Int)] = []

  /// The deleted files that have a new one of the same `PathStem`.
  package var namesakes: [FileSuccession.Pair] {
    FileSuccession.namesakes(of: deleted.map(\.oldPath), among: added.map(\.path))
  }

  /// Explains a refusal where names alone excuse no deletion.
  package func note(on namesake: FileSuccession.Pair) -> String {
    "\(printable(added[namesake.new].path)) counts as the successor of \(printable(deleted[namesake.old].oldPath)) "
      + "only in an atomic push that retains the previous version, and in a `deploy` of its result"
  }

  /// Stops counting the deleted files that have a successor, if the receiver retains them. For a refusal, it notes
  /// which files are still lost.
  package func discountSuccessors(
    in round: inout DeletionGuard.Round, of source: any SyncSource, scope: FileSuccession.Scope,
    retainedSizes: RetainedSizes?, on pool: ReadPool
  ) async throws {
    let (isCandidate, namesakes) = try await pool.run {
      let paths = deleted.map(\.oldPath)
      return (FileSuccession.candidates(of: paths, among: added.map(\.path), in: scope), self.namesakes)
    }
    let largestFirst = deleted.indices.sorted { deleted[$0].contents.count > deleted[$1].contents.count }
    let largest = Set(largestFirst.prefix(Self.measuredFiles))
    let measured = deleted.indices.filter { isCandidate[$0] || largest.contains($0) }.map { deleted[$0] }
    guard !measured.isEmpty else { return }
    let oldSizes = try await retainedSizes?(measured.map(\.oldPath))
    if let oldSizes {
      let pairs = try await pool.run { try self.pairs(of: measured, oldSizes, in: source, scope: scope) }
      for pair in pairs { round.plan.excuse(measured[pair.old].oldPath[...]) }
      if scope != .push {
        for path in try await pool.run({ try Self.filesOfReaders(among: oldSizes, in: source) }) {
          round.plan.excuse(path[...])
        }
      }
    }
    let plan = round.plan
    let lost = largestFirst.map { deleted[$0].oldPath }.filter { plan.loses($0[...]) }
    round.loss = Self.describe(lost, sizes: oldSizes)
    if oldSizes == nil {
      round.note = namesakes.first.map(note)
    } else {
      let related = Set(namesakes.map { deleted[$0.old].oldPath })
      round.note = lost.first(where: related.contains).map {
        "\(printable($0)) has no successor of its own with a similar size"
      }
    }
  }

  /// Blocks.
  private func pairs(
    of files: [Renames.Move], _ oldSizes: [[UInt8]: UInt64], in source: any SyncSource,
    scope: FileSuccession.Scope
  ) throws -> [FileSuccession.Pair] {
    let newSizes = try source.fileSizes(of: added.map(\.path))
    let old = files.map {
      FileSuccession.File(
        path: $0.oldPath, size: oldSizes[$0.oldPath] ?? 0, pieces: $0.contents.count(where: \.isPiece))
    }
    let new = added.map {
      FileSuccession.File(path: $0.path, size: newSizes[$0.path] ?? 0, pieces: $0.pieces)
    }
    return FileSuccession.pairs(of: old, among: new, in: scope)
  }

  /// The SQLite indexes and empty logs of the databases that stay. They hold no data. Blocks.
  private static func filesOfReaders(among sizes: [[UInt8]: UInt64], in source: any SyncSource) throws
    -> [[UInt8]]
  {
    try sizes.keys.filter { path in
      guard let file = WriteAheadFile(path), file.isIndex || sizes[path] == 0 else { return false }
      return try source.hasRecord(of: file.database)
    }
  }

  /// - Parameter lost: those with the most pieces first.
  private static func describe(_ lost: [[UInt8]], sizes: [[UInt8]: UInt64]?) -> String? {
    guard !lost.isEmpty else { return nil }
    let limit = NameList.maximumPaths
    guard let sizes else {
      let names = lost.prefix(limit).map { printable($0) }
      return "the loss includes \(NameList.text(names, of: names.count))"
    }
    let known = lost.compactMap { path in sizes[path].map { (path: path, size: $0) } }
    let names = known.sorted { $0.size > $1.size }.prefix(limit).map {
      "\(printable($0.path)) (\(readable(bytes: $0.size)))"
    }
    guard !names.isEmpty else { return nil }
    let bytes = readable(bytes: known.reduce(UInt64(0)) { $0 &+ $1.size })
    let amount = known.count < lost.count ? "at least \(bytes)" : bytes
    return "the loss is \(amount), in \(NameList.text(Array(names), of: lost.count))"
  }
}

extension SyncContent {
  /// Blocks.
  package func hasRecord(of path: [UInt8]) throws -> Bool {
    let key = DirectoryKey.record(path)
    var records: [DigestRecord] = []
    try readRecords(from: key, to: key + [0], limit: 1, into: &records)
    return !records.isEmpty
  }
}

extension SyncSource {
  /// A `RenameFinder.Read`. A record that cannot be decoded counts as a directory, which has no content.
  package func readDirectoryRecords(_ paths: [[UInt8]], _ visit: (DirectoryRecord) -> Void) throws {
    try readValues(of: paths.map(DirectoryKey.record)) { index, value in
      let record = try? DirectoryRecord(decoding: value.withUnsafeBytes { Array($0) }, path: paths[index])
      visit(record ?? DirectoryRecord(mode: 0, content: .directory))
    }
  }

  /// Blocks.
  /// - Parameter paths: files of this content, in key order.
  package func fileSizes(of paths: [[UInt8]]) throws -> [[UInt8]: UInt64] {
    try directoryRecords(of: paths).mapValues(\.size)
  }

  /// Blocks.
  /// - Parameter paths: files of this content, in key order.
  package func directoryRecords(of paths: [[UInt8]]) throws -> [[UInt8]: DirectoryRecord] {
    var records: [[UInt8]: DirectoryRecord] = [:]
    var rest = paths[...]
    while !rest.isEmpty {
      try readDirectoryRecords(Array(rest.prefix(SessionLimits.batchOperations))) {
        records[rest.removeFirst()] = $0
      }
    }
    return records
  }
}
