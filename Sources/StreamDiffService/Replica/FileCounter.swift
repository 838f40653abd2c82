import StreamDiffCore
import StreamDiffStorage
import Synchronization

/// Counts the files and links of directory keyspaces, whose trees count only records and pieces together.
///
/// It remembers the counts of subtrees by their digests. So a count reads only what has changed since an earlier one, also of
/// another version or snapshot, and one that runs out of time leaves its progress to the next.
package final class FileCounter: Sendable {
  /// How long a call spends on counting.
  static let timeLimit = Duration.seconds(1)

  /// A subtree of at most this many entries is read; a larger one is the sum of its children.
  private static let entriesPerRead = 1024
  /// How long a count occupies a thread of the pool before others get their turn.
  private static let turn = Duration.milliseconds(10)

  /// Forgets the counts that were not used while `capacity` others were.
  private struct Cache {
    let capacity: Int
    var recent: [Digest: Int] = [:]
    var older: [Digest: Int] = [:]

    mutating func count(of digest: Digest) -> Int? {
      if let count = recent[digest] { return count }
      guard let count = older[digest] else { return nil }
      note(count, of: digest)
      return count
    }

    mutating func note(_ count: Int, of digest: Digest) {
      if recent.count >= capacity { older = exchange(&recent, with: [:]) }
      recent[digest] = count
    }
  }

  private enum Step {
    case count(MerkleTree.Subtree)
    case addChildren(of: Digest)
  }

  private let cache: Mutex<Cache>

  /// - Parameter capacity: the default suffices for some 20 million entries, and takes at most 11 MB.
  package init(capacity: Int = 96_000) { cache = Mutex(Cache(capacity: capacity)) }

  subscript(digest: Digest) -> Int? { cache.withLock { $0.count(of: digest) } }

  private func note(_ count: Int, of digest: Digest) { cache.withLock { $0.note(count, of: digest) } }

  func files(in content: some SyncContent, on pool: ReadPool) async throws -> Int {
    while true {
      if let count = try await takeTurn(at: content, on: pool) { return count }
    }
  }

  private func takeTurn(at content: some SyncContent, on pool: ReadPool) async throws -> Int? {
    try Task.checkCancellation()
    return try await pool.run {
      let end = ContinuousClock.now + Self.turn
      return try self.files(in: content) { .now < end }
    }
  }

  /// Blocks.
  /// - Parameter mayContinue: asked after each read.
  /// - Returns: `nil` if it has stopped early.
  package func files(in content: some SyncContent, while mayContinue: () -> Bool) throws -> Int? {
    var steps = [Step.count(content.tree.rootSubtree)]
    var counts: [Int] = []
    while let step = steps.popLast() {
      switch step {
      case .addChildren(let digest):
        let sum = counts.removeLast() + counts.removeLast()
        note(sum, of: digest)
        counts.append(sum)
      case .count(let subtree):
        if let known = self[subtree.digest] {
          counts.append(known)
        } else if subtree.count > Self.entriesPerRead {
          steps += [.addChildren(of: subtree.digest)] + subtree.expanded(levels: 1).reversed().map(Step.count)
        } else {
          counts.append(try read(subtree, of: content))
          guard steps.isEmpty || mayContinue() else { return nil }
        }
      }
    }
    return counts.last
  }

  private func read(_ subtree: MerkleTree.Subtree, of content: some SyncContent) throws -> Int {
    var records: [DigestRecord] = []
    try content.readRecords(
      from: subtree.range.lower, to: subtree.range.upper, limit: Self.entriesPerRead, into: &records)
    let count = records.count { DirectoryKey.isFileRecord($0.key) }
    note(count, of: subtree.digest)
    return count
  }
}

/// Counts for reports. They do without a count that fails, because other reads report the damage.
extension FileCounter {
  /// Changed keys that one read of a version's history examines.
  private static let changesPerRead = 1024

  /// - Returns: `nil` unless the directory keyspace has this root in the view.
  func files(
    in name: KeyspaceName, withRoot root: Digest, of view: StateView, on pool: ReadPool,
    until deadline: ContinuousClock.Instant
  ) async -> Int? {
    if let known = self[root] { return known }
    guard .now < deadline, let content = try? await pool.run({ try ReplicaContent(view, keyspace: name) }),
      content.tree.root == root
    else { return nil }
    do {
      repeat {
        if let count = try await takeTurn(at: content, on: pool) { return count }
      } while .now < deadline
    } catch {}
    return nil
  }

  /// Counts the newest version, and each older one by its difference from the next, which needs no tree.
  /// - Parameter versions: the retained ones, the newest first.
  func count(
    _ versions: inout [VersionLog.Version], of name: KeyspaceName, in view: StateView, on pool: ReadPool
  )
    async
  {
    let deadline = ContinuousClock.now + Self.timeLimit
    var newer: (number: VersionNumber, files: Int)?
    for (index, version) in versions.enumerated() {
      let number = VersionNumber(version.number)
      var count = self[version.root]
      if count == nil, index == 0 {
        count = await files(in: name, withRoot: version.root, of: view, on: pool, until: deadline)
      } else if count == nil, let newer {
        let added = try? await filesAdded(from: number, to: newer.number, of: name, in: view, pool, deadline)
        count = added.map { newer.files - $0 }
      }
      guard let count else { continue }
      note(count, of: version.root)
      versions[index].files = count
      newer = (number, count)
    }
  }

  /// - Returns: a negative number if there are fewer files; `nil` if the deadline passes first.
  private func filesAdded(
    from old: VersionNumber, to new: VersionNumber, of name: KeyspaceName, in view: StateView,
    _ pool: ReadPool,
    _ deadline: ContinuousClock.Instant
  ) async throws -> Int? {
    var added = 0
    var after: [UInt8]?
    while .now < deadline {
      let page = try await pool.run { [after] in
        try view.difference(of: name, from: old, to: new, after: after, limit: Self.changesPerRead)
      }
      guard let page else { return nil }
      for change in page.changes where DirectoryKey.isFileRecord(change.key) {
        added += (change.new == nil ? 0 : 1) - (change.old == nil ? 0 : 1)
      }
      guard let last = page.last else { return added }
      // The rest of the last path's keys are pieces.
      after = DirectoryKey.path(of: last) + [0, 0xff]
    }
    return nil
  }
}
