import DequeModule
import Logging
import StreamDiffCore
import StreamDiffStorage
import StreamDiffStores
import Synchronization

/// Repeats clients' reads on both sides, off the request path, and probes random keys when there are too few.
final class ShadowReader: Sendable {
  private static let queueLimit = 256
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
    var lastMeasurement = Duration.zero
    while !Task.isCancelled {
      do {
        let hasEnough = try await progress.state.waitUnlessCancelled { state in
          state.shadow.map { [wanted = state.limits.matches] in $0.matches >= wanted }
        }
        if now - lastMeasurement >= .milliseconds(250) {
          lastMeasurement = now
          let memory =
            Allocator.bytesInUse - keyspace.replica.store.cacheBytes
            - progress.state.withLock { $0.indexCacheBytes }
          progress.state.withLock { $0.shadow?.measured(memory: memory, now: now) }
        }
        if let key = queue.withLock({ $0.popFirst() }) {
          try await compare(key, isProbe: false, link)
        } else {
          try await compare(randomKey(in: link.store.scope), isProbe: true, link)
          if hasEnough { try await Task.sleep(for: Self.probePeriod) }
        }
      } catch {
        try? await Task.sleep(for: Self.probePeriod)
      }
    }
  }

  private func compare(_ key: [UInt8], isProbe: Bool, _ link: StoreLink) async throws {
    let start = now
    let original = try await read(key, on: plan.origin, link)
    let middle = now
    let copy = try? await read(key, on: plan.origin.other, link)
    let end = now
    progress.state.withLock {
      $0.shadow?.read(
        origin: middle - start, destination: copy == nil ? nil : end - middle, isProbe: isProbe, now: end)
    }
    guard var copy else { return try await Task.sleep(for: Self.probePeriod) }
    for _ in 0..<Self.confirmations where copy != original {
      // Such keys have their own gate.
      if case .unsupported = plan.origin == .store ? original : copy { return }
      guard try await progress.catchUp() else { return }
      copy = try await read(key, on: plan.origin.other, link)
      // A key that changed meanwhile counts neither way.
      guard try await read(key, on: plan.origin, link) == original else { return }
    }
    let isMatch = copy == original
    progress.count(isMatch ? .matched : .mismatched)
    progress.state.withLock { state in
      if isMatch {
        state.shadow?.matched()
      } else {
        state.shadow = nil
        state.needsVerification = true
      }
    }
    if !isMatch {
      keyspace.log(.warning, "the two sides differ in a key that was read; verifying the copy again")
    }
  }

  /// Reads as a client of that side would.
  private func read(_ key: [UInt8], on side: MigrationSide, _ link: StoreLink) async throws -> StoreContent {
    guard side == .group else { return try await link.read(key) }
    try await keyspace.replica.waitUntilCurrent()
    return try await keyspace.get(key).map { .value($0) } ?? .absent
  }

  /// - Returns: a key that probably does not exist if the chosen part of the keyspace has none in scope.
  private func randomKey(in scope: StoreScope) async throws -> [UInt8] {
    let tree = progress.state.withLock { $0.tree }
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
