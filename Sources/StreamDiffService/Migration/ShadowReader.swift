import DequeModule
import Logging
import StreamDiffCore
import StreamDiffStorage
import StreamDiffStores
import StreamDiffFiles
import Synchronization

/// Repeats clients' reads on both sides, off the request path, and probes random keys when there are too few.
///
/// A lasting difference restarts the phase `tail`, and an election or a gap in the change feed restarts the
/// measurements. Keys that change during their comparison do not count.
final class ShadowReader: Sendable {
  private static let queueLimit = 256
  /// Reads of each kind that share one wait for the copier.
  private static let batchKeys = 32
  /// The pause between probes once there are enough matches.
  private static let probePeriod = Duration.milliseconds(20)
  /// A key that alternates between values can look unchanged, so a difference has to show this often.
  private static let confirmations = 12

  private let keyspace: MigratingKeyspace
  private let plan: MigrationPlan
  private let progress: MigrationProgress
  private let queue = Mutex<Deque<[UInt8]>>([])

  private var now: Duration { keyspace.replica.now }

  init(_ keyspace: MigratingKeyspace, _ plan: MigrationPlan, _ progress: MigrationProgress) {
    self.keyspace = keyspace
    self.plan = plan
    self.progress = progress
  }

  func offer(_ key: [UInt8]) {
    let isQueued = queue.withLock { queue in
      guard queue.count < Self.queueLimit else { return false }
      queue.append(key)
      return true
    }
    if !isQueued { progress.count(.dropped) }
  }

  /// Runs until its task is cancelled.
  func run(over link: StoreLink) async {
    while !Task.isCancelled {
      do {
        let hasEnough = try await progress.wait { $0.hasEnoughMatches }
        let reads = queue.withLock { queue in (0..<Self.batchKeys).compactMap { _ in queue.popFirst() } }
        // Reads of keys that change all the time count neither way, so they must not crowd out the probes.
        try await compare(reads, probes: hasEnough ? 1 : Self.batchKeys, link)
        if hasEnough, reads.count < Self.batchKeys { try await Task.sleep(for: Self.probePeriod) }
      } catch {
        try? await Task.sleep(for: Self.probePeriod)
      }
    }
  }

  /// Runs until its task is cancelled.
  func measureMemory() async {
    while let indexCache = try? await progress.wait(for: {
      $0.isShadowing ? $0.comparison?.indexCacheBytes ?? 0 : nil
    }), !Task.isCancelled {
      let memory = Allocator.bytesInUse - keyspace.replica.store.cacheBytes - indexCache
      progress.report { $0.measured(memory: memory, now: now) }
      try? await Task.sleep(for: .milliseconds(250))
    }
  }

  /// Counts the matches of a batch only when each of its differences has turned out to be lag.
  private func compare(_ reads: [[UInt8]], probes: Int, _ link: StoreLink) async throws {
    var matches = 0
    var suspects: [[UInt8]: StoreRecord] = [:]
    for position in 0..<reads.count + probes {
      let isProbe = position >= reads.count
      let key = isProbe ? try await randomKey(in: link.store.scope) : reads[position]
      let (original, copy) = try await readBoth(key, isProbe: isProbe, link)
      guard let copy else {
        try await Task.sleep(for: Self.probePeriod)
        continue
      }
      switch (original.content, copy.content) {
      case (.unsupported, _), (_, .unsupported): break  // such keys have their own gate
      default:
        if original == copy { matches += 1 } else if !isExpiring(original, copy) { suspects[key] = original }
      }
    }
    for _ in 0..<Self.confirmations where !suspects.isEmpty {
      guard try await progress.catchUp() else { return }
      for (key, original) in suspects {
        let copy = try await read(key, on: plan.origin.other, link)
        let isUnchanged = try await read(key, on: plan.origin, link) == original
        if isUnchanged, copy == original { matches += 1 }
        if !isUnchanged || copy == original || isExpiring(original, copy) { suspects[key] = nil }
      }
    }
    progress.count(.matched, matches)
    progress.count(.mismatched, suspects.count)
    guard !suspects.isEmpty else { return progress.report { $0.shadowMatched(matches) } }
    progress.report { $0.shadowMismatched() }
    keyspace.log(.warning, "the two sides differ in a key that was read; verifying the copy again")
  }

  /// Whether one side may have expired the key before the other. That counts neither way.
  private func isExpiring(_ first: StoreRecord, _ second: StoreRecord) -> Bool {
    guard first.content == .absent || second.content == .absent,
      let deadline = first.deadline ?? second.deadline
    else { return false }
    return progress.current.mayHaveExpired(deadline, at: .now)
  }

  /// - Returns: no copy if the destination failed.
  private func readBoth(_ key: [UInt8], isProbe: Bool, _ link: StoreLink) async throws -> (
    original: StoreRecord, copy: StoreRecord?
  ) {
    let start = now
    let original = try await read(key, on: plan.origin, link)
    let middle = now
    let copy = try? await read(key, on: plan.origin.other, link)
    let end = now
    progress.report {
      $0.shadowRead(
        origin: middle - start, destination: copy == nil ? nil : end - middle, isProbe: isProbe, now: end)
    }
    return (original, copy)
  }

  /// Reads as a client of that side would.
  private func read(_ key: [UInt8], on side: MigrationSide, _ link: StoreLink) async throws -> StoreRecord {
    guard side == .group else {
      let found = try await link.record(of: key)
      return StoreRecord(key: key, content: found.content, deadline: found.deadline)
    }
    try await keyspace.replica.waitUntilCurrent()
    if plan.movesDeadlines { return try await keyspace.record(of: key) }
    return StoreRecord(key: key, content: try await keyspace.get(key).map { .value($0) } ?? .absent)
  }

  /// - Returns: a key that probably does not exist if the chosen part of the keyspace has none in scope.
  private func randomKey(in scope: StoreScope) async throws -> [UInt8] {
    let tree = progress.current.comparison?.storeTree ?? MerkleTree()
    let range = tree.leafRange(ofEntry: .random(in: 0..<max(1, tree.count)))
    let key = try await keyspace.environment.pool.run { [keyspace] in
      let view = try keyspace.replica.view()
      return try view.keyspace(named: keyspace.name).flatMap {
        try view.digests(in: $0, ranges: [(range.lower, range.upper)], limit: MerkleTree.leafCapacity)
          .randomElement()?.key
      }
    }
    return if let key, scope.contains(key) { key } else { scope.prefix + [0] }
  }
}
