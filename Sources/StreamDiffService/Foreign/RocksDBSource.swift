import StreamDiffCore
import StreamDiffStorage
import Synchronization

/// Another program's running RocksDB as the source of pushes.
///
/// The first push reads all entries and keeps their Merkle tree. After that the WAL marks leaves as dirty, and only those are
/// read again. The sender then finds the net effect by its usual comparison, with the deletion guard.
///
/// The WAL does not show everything. Missing sequence numbers, two-phase commits, a compressed WAL or a huge batch
/// cause another full comparison, and so do ingested files, compaction filters and FIFO compaction once the table files
/// change. Writes with `disableWAL` are invisible until the owner flushes them. Rounds are not atomic, so readers can
/// see part of a write batch.
package final class RocksDBSource: ExternalSource {
  private static let scheme = "rocksdb:"
  private static let pollInterval = Duration.milliseconds(100)
  /// Full reads that look for changes outside the WAL take at most one part in this many of the time.
  private static let auditFactor = 100
  private static let shortestAuditInterval = Duration.seconds(2)

  private struct State {
    var database: ForeignDatabase
    /// `nil` if all entries have to be read.
    var tree: MerkleTree?
    var skipped: [[UInt8]: String] = [:]
    var needsAudit = false
    /// `nil` before the first full read.
    var earliestAudit: ContinuousClock.Instant?
  }

  package let name: String
  package let prefix: [UInt8]
  private let family: String?
  private let warn: @Sendable (String) -> Void
  private let state: Mutex<State>

  /// - Parameter family: `nil` reads the default column family, and warns if there are others.
  package init(path: String, family: String?, prefix: [UInt8], warn: @escaping @Sendable (String) -> Void) {
    name = Self.scheme + path
    self.prefix = prefix
    self.family = family
    self.warn = warn
    state = Mutex(State(database: ForeignDatabase(path: path, family: family ?? "default")))
  }

  /// The directory in `rocksdb:DIR`; `nil` for another location.
  package static func path(in location: String) -> String? {
    location.hasPrefix(scheme) ? String(location.dropFirst(scheme.count)) : nil
  }

  package func covers(_ key: [UInt8]) -> Bool { key.starts(with: prefix) }

  package func read(into collector: EntryCollector) async throws {
    let content = try await FileThreads.run { () throws in
      try self.state.withLock { try self.refresh(&$0, collector.exclusions, collector.meter) }
    }
    for (key, reason) in content.skipped.sorted(by: { KeyOrder.precedes($0.key, $1.key) }) {
      collector.skip(key, reason)
    }
    collector.adopt(content)
  }

  /// Calls `push` now and after every change, until the task is cancelled.
  /// - Parameter onChange: takes the first result, and each one that has changed something or skipped other keys.
  package func follow(_ push: () async throws -> PushResult, onChange: (PushResult) -> Void) async throws {
    try await FileThreads.run { [name, family] () throws in
      try ForeignOptions.checkTables(of: Self.path(in: name) ?? name, family: family ?? "default")
    }
    var skipped: Int?
    try await FollowLoop(.databasePush, warn: warn).run {
      let result = try await push()
      if result.summary.entriesChanged + result.deleted > 0 || result.unsupported.count != skipped {
        onChange(result)
      }
      skipped = result.unsupported.count
      if result.stillDiffers { state.withLock { $0.needsAudit = true } }
      return .complete
    } waitForChange: { _ in
      repeat { try await Task.sleep(for: Self.pollInterval) } while try await !hasChanged()
    } classify: { error in
      let (failure, code) = (ClientFailure(error), (error as? StorageError)?.code)
      // The primary may have removed a file, or changed entries outside the WAL.
      guard code != .damaged, failure.kind == .verification || failure.reason == .sourceChanged || code == .io
      else { return failure }
      state.withLock { $0.tree = nil }
      return failure.caused(by: .mismatch)
    }
  }

  private func hasChanged() async throws -> Bool {
    try await FileThreads.run { () throws in
      try self.state.withLock { state in
        _ = try self.advance(&state)
        return state.tree?.isClean != true
      }
    }
  }

  private func refresh(_ state: inout State, _ exclusions: Exclusions, _ meter: ScanMeter) throws
    -> RocksDBContent
  {
    let database = try advance(&state)
    if state.earliestAudit == nil, family == nil, !database.otherFamilies.isEmpty {
      warn(
        "\(name) also has the column families \(printable(database.otherFamilies.utf8)): push each with --column-family"
      )
    }
    var content = RocksDBContent(database: database, prefix: prefix, exclusions: exclusions, meter: meter)
    if state.tree != nil { content.skipped = state.skipped }
    var tree = state.tree ?? .unread
    let start = ContinuousClock.now
    _ = try tree.refresh(reading: &content)
    if state.tree == nil {
      state.needsAudit = false
      state.earliestAudit =
        .now + max(Self.shortestAuditInterval, start.duration(to: .now) * Self.auditFactor)
    }
    state.tree = tree
    state.skipped = content.skipped
    content.tree = tree
    return content
  }

  /// Moves to the primary's latest state, and marks what has changed.
  private func advance(_ state: inout State) throws -> SecondaryDatabase {
    var tree = state.tree.take()
    var skipped = state.skipped
    let advance = try state.database.advance { batch in
      for key in batch.keys.map({ [UInt8]($0) }) where covers(key) {
        _ = tree?.touch(key)
        skipped[key] = nil
      }
      for range in batch.deletedRanges {
        tree?.touchLeaves(in: range)
        skipped = skipped.filter { !range.contains($0.key) }
      }
    }
    if !advance.isComplete, tree != nil {
      warn("the WAL of \(name) has a gap or an unknown record: comparing all entries again")
    }
    state.skipped = skipped
    state.needsAudit = state.needsAudit || advance.hasNewFiles
    let isAuditDue = state.needsAudit && state.earliestAudit.map { $0 <= .now } == true
    if advance.isComplete, !isAuditDue { state.tree = tree }
    return advance.database
  }
}

extension MerkleTree {
  fileprivate mutating func touchLeaves(in range: KeyRange) {
    var next: [UInt8]? = range.lower
    while let key = next, range.contains(key) {
      _ = touch(key)
      next = leaves(from: key, maximumBytes: 0).end
    }
  }
}
