package import StreamDiffCore
package import StreamDiffFiles

/// A store as the source of a push or a verification, or as the destination of a pull.
///
/// A read of etcd shows one revision, and fails if that is compacted. A read of Redis shows each key at some moment
/// during the scan, and fails if the connection breaks, or if slots move or have no primary. An incomplete read would
/// otherwise pass for deleted keys.
///
/// `--exclude` takes path patterns here, unlike that of `migrate`: `*` does not match `/`, and a pattern without `/`
/// matches any part between slashes. So `rl:*` excludes `page:/rl:help`, and `page:*help` does not. The keys outside
/// the scope stay as they are, so `verify` can report equality although the roots differ.
package struct StoreTransfer: ExternalDestination {
  private let store: any ExternalStore
  private let checks: TransferChecks?

  package init(_ store: any ExternalStore, for use: StoreUse, warn: @escaping @Sendable (String) -> Void) {
    self.store = store
    checks = (store as? RedisStore).map { TransferChecks($0, use: use, warn: warn) }
  }

  package var name: String { store.address.description }
  package var prefix: [UInt8] { store.scope.prefix }
  package var carriesDeadlines: Bool { store.scope.carriesDeadlines }

  package var deadlineRefusal: String {
    "has a deadline"
      + (store.address.kind == .redis ? "; pass --ttl to include it" : ", which etcd cannot store")
  }

  package func covers(_ key: [UInt8]) -> Bool { store.scope.contains(key) }

  package func read(into collector: EntryCollector) async throws {
    try await checks?.beforeReading()
    var next: StoreCursor? = .snapshot
    var isEmpty = true
    while let cursor = next {
      let page = try await store.scan(from: cursor)
      isEmpty = isEmpty && page.records.isEmpty
      var puts: [Operation] = []
      for record in page.records {
        switch record.content {
        case .value(let value):
          var put = Operation(key: record.key, change: .put(value: value))
          put.deadline = record.deadline
          puts.append(put)
        case .unsupported(let reason):
          collector.skip(record.key, reason.description)
          if reason == .ttl, !collector.exclusions.contains(record.key) { checks?.adviseTTL() }
        case .absent: break
        }
      }
      try await collector.add(puts)
      next = page.next
    }
    try await checks?.afterReading()
    if isEmpty { await checks?.explainEmptiness() }
  }

  package func beginWriting() async throws -> SpaceBudget? { try await checks?.beforeWriting() }
  package func endWriting() async throws { try await checks?.afterWriting(isComplete: true) }

  /// Within the tolerated skew this machine's clock counts too, so that a key which the group has just expired is due.
  package func now() async throws -> KeyDeadline {
    let clock = try await store.clock()
    return clock.skewProblem(of: store.address) == nil ? max(clock.latest, .now) : clock.earliest
  }

  package func write(_ writes: [ExternalWrite]) async throws -> [String?] {
    var outcomes = try await store.write(
      writes.map { StoreWrite($0.operation, expectingDeadline: .exactly($0.oldDeadline)) })
    try await repeatAfterExpiry(writes, &outcomes)
    try await checks?.afterWriting(isComplete: false)
    return outcomes.map { outcome in
      switch outcome {
      case .applied: nil
      case .conflict: "another client changed it during the pull"
      case .unsupported(let reason): reason.description
      }
    }
  }

  /// A key that has expired since it was read is no conflict: its deletion is done, and its put now expects no entry.
  private func repeatAfterExpiry(_ writes: [ExternalWrite], _ outcomes: inout [StoreOutcome]) async throws {
    let gone = writes.indices.filter {
      outcomes[$0] == .conflict(current: nil) && writes[$0].oldDeadline != nil
    }
    guard !gone.isEmpty else { return }
    let now = try await store.clock().latest
    let expired = gone.filter { writes[$0].oldDeadline.map { $0 <= now } == true }
    for index in expired { outcomes[index] = .applied }
    let puts = expired.filter { writes[$0].operation.change != .delete }
    let operations = puts.map { index in
      var operation = writes[index].operation
      operation.expectation = .absent
      return operation
    }
    for (index, outcome) in zip(puts, try await store.write(operations)) { outcomes[index] = outcome }
  }
}

extension StoreError: ClientFailureConvertible {
  package var clientFailure: ClientFailure {
    switch code {
    case .unavailable: ClientFailure(.unreachable, detail)
    case .unknownOutcome:
      ClientFailure(.unknown, "\(detail); the last writes may have been applied; run the command again")
    case .gap: ClientFailure(.failed, "\(detail); run the command again")
    case .fenced, .replaced: ClientFailure(.failed, detail)
    case .denied, .full, .unsuitable: ClientFailure(.refused, detail)
    }
  }
}
