import StreamDiffCore

/// The deleted and the new files of a round that share no content. `FileSuccession` may still pair them.
struct UnrelatedFiles: Sendable {
  /// Reads the sizes of files in the version that a push replaces; `nil` unless that version stays retained afterwards.
  typealias RetainedSizes = @Sendable (_ paths: [[UInt8]]) async throws -> [[UInt8]: UInt64]?

  var deleted: [Renames.Move] = []
  var added: [(path: [UInt8], pieces: Int)] = []

  /// The deleted files that have a new one of the same `PathStem`.
  var namesakes: [FileSuccession.Pair] {
    FileSuccession.namesakes(of: deleted.map(\.oldPath), among: added.map(\.path))
  }

  /// Explains a refusal where names alone excuse no deletion.
  func note(on namesake: FileSuccession.Pair) -> String {
    "\(printable(added[namesake.new].path)) counts as the successor of \(printable(deleted[namesake.old].oldPath)) "
      + "only in an atomic push that retains the previous version, and in `pull --atomic` of its result"
  }

  /// Stops counting the deleted files that have a successor, if the receiver retains them.
  func discountSuccessors(
    in round: inout DeletionGuard.Round, of source: any SyncSource, retainedSizes: RetainedSizes?,
    on pool: ReadPool
  ) async throws {
    let namesakes = try await pool.run { self.namesakes }
    guard let example = namesakes.first else { return }
    let candidates = namesakes.map { deleted[$0.old] }
    guard let oldSizes = try await retainedSizes?(candidates.map(\.oldPath)) else {
      round.note = note(on: example)
      return
    }
    let pairs = try await pool.run {
      let newSizes = try source.fileSizes(of: added.map(\.path))
      let old = candidates.map {
        FileSuccession.File(
          path: $0.oldPath, size: oldSizes[$0.oldPath] ?? 0, pieces: $0.contents.count(where: \.isPiece))
      }
      let new = added.map {
        FileSuccession.File(path: $0.path, size: newSizes[$0.path] ?? 0, pieces: $0.pieces)
      }
      return FileSuccession.pairs(of: old, among: new)
    }
    for pair in pairs { round.plan.excuse(candidates[pair.old].oldPath[...]) }
    let paired = Set(pairs.map(\.old))
    let unpaired = candidates.indices.filter { !paired.contains($0) }.map { candidates[$0] }
    guard let largest = unpaired.max(by: { $0.contents.count < $1.contents.count }) else { return }
    round.note = "\(printable(largest.oldPath)) has no successor of its own with a similar size"
  }
}

extension SyncSource {
  /// A `RenameFinder.Read`. A record that cannot be decoded counts as a directory, which has no content.
  func readDirectoryRecords(_ paths: [[UInt8]], _ visit: (DirectoryRecord) -> Void) throws {
    try readValues(of: paths.map(DirectoryKey.record)) { index, value in
      let record = try? DirectoryRecord(decoding: value.withUnsafeBytes { Array($0) }, path: paths[index])
      visit(record ?? DirectoryRecord(mode: 0, content: .directory))
    }
  }

  /// Blocks.
  /// - Parameter paths: files of this content, in key order.
  package func fileSizes(of paths: [[UInt8]]) throws -> [[UInt8]: UInt64] {
    var sizes: [[UInt8]: UInt64] = [:]
    var rest = paths[...]
    while !rest.isEmpty {
      try readDirectoryRecords(Array(rest.prefix(SessionLimits.batchOperations))) {
        sizes[rest.removeFirst()] = $0.size
      }
    }
    return sizes
  }
}
