import StreamDiffWire
import Synchronization

/// A migration's own keys. They lie just behind the prefix's range, where an application's listings do not find them
/// and one watch still covers both.
struct EtcdMigrationKeys: Sendable {
  let claim: StoreClaim
  let all: StoreScope

  init(_ claim: StoreClaim, behind scope: StoreScope) {
    self.claim = claim
    all = StoreScope(
      prefix: (scope.end ?? scope.prefix) + StoreScope.marker + Array("\(claim.migration)/".utf8))
  }

  var guardKey: [UInt8] { all.prefix + "guard".utf8 }
  var barrier: [UInt8] { all.prefix + "barrier".utf8 }
  var receipts: StoreScope { StoreScope(prefix: all.prefix + "receipt/".utf8) }

  func key(of receipt: StoreReceipt) -> [UInt8] { receipts.prefix + receipt.name }
}

/// Makes every transaction conditional on the epoch, and checks that every response continues the same history.
final class EtcdSession: Sendable {
  private struct History {
    let cluster: UInt64
    let revision: Int64
  }

  let client: EtcdClient
  private let history = Mutex<History?>(nil)
  private let fenced = Mutex<EtcdMigrationKeys?>(nil)
  private let lacksFence = Atomic(false)

  init(_ dialer: StoreDialer) { client = EtcdClient(dialer) }

  var address: StoreAddress { client.dialer.address }
  /// Whether the guard key still has an older epoch, because etcd was too full to raise it.
  var isReadOnly: Bool { lacksFence.load(ordering: .acquiring) }

  var identity: StoreIdentity? {
    guard fenced.withLock({ $0 != nil }), let history = history.withLock({ $0 }) else { return nil }
    return StoreIdentity("\(String(history.cluster, radix: 16))@\(history.revision)")
  }

  func keys() throws -> EtcdMigrationKeys {
    guard let keys = fenced.withLock({ $0 }) else { throw StoreError.unfenced }
    return keys
  }

  func fence(_ keys: EtcdMigrationKeys, expecting expected: StoreIdentity?) async throws -> StoreIdentity {
    if let parts = expected?.text.split(separator: "@") {
      guard parts.count == 2, let cluster = UInt64(parts[0], radix: 16), let revision = Int64(parts[1]) else {
        throw StoreError(.replaced, "\(address) is not the store with which the migration started")
      }
      history.withLock { $0 = History(cluster: cluster, revision: revision) }
    }
    // Each further pass means that another epoch has raised the guard, so the loop ends.
    while true {
      let present = try await read(EtcdRange(key: keys.guardKey)).entries.first
      if present.map({ keys.claim.guardValue.lexicographicallyPrecedes($0.value) }) ?? (expected != nil) {
        try keys.claim.check(guardValue: present?.value, of: address)
      }
      let raise = EtcdTransaction(
        if: [.modified(keys.guardKey, at: present?.modified ?? 0)],
        [.put(keys.guardKey, value: keys.claim.guardValue)])
      do {
        guard try await send(raise).succeeded else { continue }
      } catch let error as StoreError where error.code == .full && expected != nil {
        lacksFence.store(true, ordering: .releasing)
      }
      fenced.withLock { $0 = keys }
      if let identity { return identity }
    }
  }

  /// Does nothing outside a migration.
  func checkGuard() async throws {
    guard let keys = fenced.withLock({ $0 }) else { return }
    let entry = try await read(EtcdRange(key: keys.guardKey)).entries.first
    if isReadOnly, entry?.value.lexicographicallyPrecedes(keys.claim.guardValue) == true { return }
    try keys.claim.check(guardValue: entry?.value, of: address)
  }

  func read(_ range: EtcdRange) async throws -> EtcdResponse {
    try await checkingHistory {
      try await client.call("KV/Range", range.encode(), isWrite: false) { try EtcdResponse(range: $0) }
    }
  }

  /// - Returns: a response that has not succeeded only if one of the caller's conditions failed.
  @discardableResult
  func run(_ transaction: EtcdTransaction) async throws -> EtcdResponse {
    if isReadOnly { return try await runUnfenced(transaction) }
    var guarded = transaction
    if let keys = fenced.withLock({ $0 }) {
      guarded.conditions.append(.holds(keys.guardKey, value: keys.claim.guardValue))
    }
    let response = try await send(guarded)
    if !response.succeeded {
      try await checkGuard()
      if transaction.conditions.isEmpty { throw StoreError.wiped(address) }
    }
    return response
  }

  /// Runs reads, and deletions of the migration's own keys.
  private func runUnfenced(_ transaction: EtcdTransaction) async throws -> EtcdResponse {
    guard transaction.isReadOnly || transaction.conditions.isEmpty && !transaction.hasPut else {
      throw StoreError.readOnly(address)
    }
    let response = try await send(transaction)
    if transaction.isReadOnly { try await checkGuard() }
    return response
  }

  private func send(_ transaction: EtcdTransaction) async throws -> EtcdResponse {
    let isWrite = !transaction.isReadOnly
    return try await checkingHistory {
      try await client.call("KV/Txn", transaction.encode(), isWrite: isWrite) {
        try EtcdResponse(transaction: $0)
      }
    }
  }

  /// All requests are linearizable, so none can see a lower revision than one that ended before it began.
  private func checkingHistory(_ request: () async throws -> EtcdResponse) async throws -> EtcdResponse {
    let before = history.withLock { $0 }
    let response = try await request()
    if let before, before.cluster != response.cluster {
      throw StoreError(.replaced, "\(address) has another cluster id than before: it was replaced")
    }
    if let before, before.revision > response.revision {
      // Later writes must not make the store acceptable again by raising its revision.
      history.withLock { $0 = History(cluster: before.cluster, revision: .max) }
      throw StoreError(
        .replaced, "\(address) has gone back to revision \(response.revision): it was wiped or restored")
    }
    history.withLock {
      $0 = History(cluster: response.cluster, revision: max($0?.revision ?? 0, response.revision))
    }
    return response
  }
}
