package import StreamDiffCore
package import StreamDiffSync

/// A store as the source of a push or a verification, or as the destination of a pull.
package struct StoreTransfer: ExternalDestination {
  private let store: any ExternalStore
  private let checks: TransferChecks?

  package init(_ store: any ExternalStore, for use: StoreUse, warn: @escaping @Sendable (String) -> Void) {
    self.store = store
    checks = (store as? RedisStore).map { TransferChecks($0, use: use, warn: warn) }
  }

  package var name: String { store.address.description }
  package var prefix: [UInt8] { store.scope.prefix }

  package func covers(_ key: [UInt8]) -> Bool { store.scope.contains(key) }

  package func read(into collector: EntryCollector) async throws {
    try await checks?.beforeReading()
    var next: StoreCursor? = .snapshot
    while let cursor = next {
      let page = try await store.scan(from: cursor)
      var puts: [Operation] = []
      for record in page.records {
        switch record.content {
        case .value(let value): puts.append(Operation(key: record.key, change: .put(value: value)))
        case .unsupported(let reason): collector.skip(record.key, reason.description)
        case .absent: break
        }
      }
      try await collector.add(puts)
      next = page.next
    }
    try await checks?.afterReading()
  }

  package func beginWriting() async throws -> SpaceBudget? { try await checks?.beforeWriting() }
  package func endWriting() async throws { try await checks?.afterWriting(isComplete: true) }

  package func write(_ operations: [Operation]) async throws -> [String?] {
    let outcomes = try await store.write(operations)
    try await checks?.afterWriting(isComplete: false)
    return outcomes.map { outcome in
      switch outcome {
      case .applied: nil
      case .conflict: "another client changed it during the pull"
      case .unsupported(let reason): reason.description
      }
    }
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
