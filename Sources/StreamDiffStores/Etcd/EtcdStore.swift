import NIOCore
import StreamDiffCore
import StreamDiffWire

/// The driver for etcd 3.4 and later.
struct EtcdStore: ExternalStore {
  /// By default etcd takes 128 steps or conditions and 1.5 MiB in a transaction. One condition is the guard's.
  private static let transactionKeys = 127
  private static let transactionBytes = 1 << 20
  private static let pageKeys = 20_000
  private static let writeAttempts = 16

  let session: EtcdSession
  let scope: StoreScope

  init(_ dialer: StoreDialer, scope: StoreScope) {
    session = EtcdSession(dialer)
    self.scope = scope
  }

  var address: StoreAddress { session.address }
  var identity: StoreIdentity? { session.identity }
  var isReadOnly: Bool { session.isReadOnly }

  func close() async { session.client.close() }
  func clock() throws -> StoreClock { throw StoreError.leases }

  // MARK: Reading

  func scan(from cursor: StoreCursor) async throws -> StorePage { try await scan(scope, from: cursor) }

  func orderedScan(of prefix: [UInt8], from cursor: StoreCursor) async throws -> StorePage? {
    let keys = prefix.starts(with: scope.prefix) ? StoreScope(prefix: prefix) : scope
    var cursor = cursor
    if KeyOrder.precedes(cursor.position, keys.prefix) { cursor.position = keys.prefix }
    guard keys.prefix.starts(with: prefix), cursor.position.starts(with: keys.prefix) else {
      return StorePage(records: [], next: nil)
    }
    return try await scan(keys, from: cursor)
  }

  private func scan(_ keys: StoreScope, from cursor: StoreCursor) async throws -> StorePage {
    let (entries, next) = try await page(of: keys, from: cursor)
    return StorePage(
      records: entries.filter { scope.contains($0.key) }.map { StoreRecord($0.key, $0) }, next: next)
  }

  func read(_ keys: [[UInt8]]) async throws -> [StoreRecord] {
    zip(keys, try await readings(keys)).map { StoreRecord($0, $1.entry, readAt: $1.revision) }
  }

  /// Reads the first keys, until their values fill a page.
  func readSome(_ keys: [[UInt8]]) async throws -> [StoreRecord] {
    zip(keys, try await readings(keys, stoppingAt: StorePage.targetBytes)).map {
      StoreRecord($0, $1.entry, readAt: $1.revision)
    }
  }

  /// Joins the responses to small requests, until they have the cursor's number of keys or fill a page.
  private func page(of keys: StoreScope, from cursor: StoreCursor) async throws -> ([EtcdEntry], StoreCursor?)
  {
    var next = cursor
    if next.position.isEmpty { next.position = keys.prefix }
    next.limit = min(Self.pageKeys, cursor.limit * 4)
    var entries: [EtcdEntry] = []
    var bytes = 0
    while entries.count < cursor.limit, bytes < StorePage.targetBytes {
      var range = EtcdRange(from: next.position, to: next.window.end(from: next.position, in: keys))
      range.limit = next.window.limit
      range.revision = next.revision ?? 0
      let response: EtcdResponse
      do { response = try await session.read(range) } catch let error as EtcdClient.TooLarge {
        guard next.window.responseWasTooLarge() else { throw error }
        continue
      }
      entries += response.entries
      bytes += response.bytes
      if next.revision == 0 { next.revision = response.revision }
      guard let position = next.window.advance(from: next.position, in: keys, after: response) else {
        try await session.checkGuard()
        return (entries, nil)
      }
      next.position = position
    }
    return (entries, next)
  }

  /// Compares the prefix at two revisions.
  /// - Returns: a revision after `old` that a watch will reach; `nil` if the keys are the same at both.
  func revisionOfChange(after old: Int64, through new: Int64) async throws -> Int64? {
    var count = 0
    var newest = old
    var next: StoreCursor? = StoreCursor(revision: new)
    while let cursor = next {
      let (entries, rest) = try await page(of: scope, from: cursor)
      count += entries.count
      newest = entries.reduce(newest) { max($0, $1.modified) }
      next = rest
    }
    if newest > old { return newest }
    // Without a put, a deletion shows in the number of keys.
    var range = EtcdRange(from: scope.prefix, to: scope.end)
    range.limit = 1
    range.revision = old
    return try await session.read(range).count == count ? nil : old + 1
  }

  func entries(_ keys: [[UInt8]]) async throws -> [EtcdEntry?] { try await readings(keys).map(\.entry) }

  /// - Returns: each key's entry, and the store's revision when it was read.
  private func readings(_ keys: [[UInt8]], stoppingAt limit: Int = .max) async throws -> [(
    entry: EtcdEntry?, revision: Int64
  )] {
    var entries: [(entry: EtcdEntry?, revision: Int64)] = []
    var bytes = 0
    var width = Self.transactionKeys
    while entries.count < keys.count, bytes < limit {
      let batch = keys.dropFirst(entries.count).prefix(width)
      do {
        let response = try await session.run(EtcdTransaction(batch.map { .read(EtcdRange(key: $0)) }))
        var found = response.entries[...]
        bytes += found.reduce(0) { $0 + $1.value.count }
        for key in batch {
          entries.append((found.first?.key == key ? found.popFirst() : nil, response.revision))
        }
      } catch is EtcdClient.TooLarge where width > 1 {
        width = max(1, width / 16)
      }
    }
    return entries
  }

  // MARK: Writing

  func write(_ operation: StoreWrite, receipt: StoreReceipt?) async throws -> StoreOutcome {
    try scope.check([operation])
    guard let receipt else { return try await commit([operation])[0] }
    let key = try session.keys().key(of: receipt)
    do {
      return try await commit([operation], along: [.put(key, value: receipt.key)])[0]
    } catch let error as StoreError where error.code == .full {
      // etcd can apply the transaction that exceeds its quota and still report the error.
      guard let found = try? await entries([key]) else { throw StoreError(.unknownOutcome, error.detail) }
      guard found[0] != nil else { throw error }
      return .applied
    }
  }

  func write(_ operations: [StoreWrite]) async throws -> [StoreOutcome] {
    try scope.check(operations)
    let batches = operations.batches(count: Self.transactionKeys, bytes: Self.transactionBytes) {
      2 * $0.key.count + ($0.value?.count ?? 0)
    }
    return try await batches.concurrentMap(width: 4) { try await commit($0) }.flatMap { $0 }
  }

  /// Reads the keys, decides each operation, and writes the accepted ones if their keys have not changed meanwhile.
  private func commit(_ operations: [StoreWrite], along extra: [EtcdTransaction.Step] = []) async throws
    -> [StoreOutcome]
  {
    for attempt in 0..<Self.writeAttempts {
      let assumesAbsent = attempt == 0 && operations.allSatisfy { $0.expectation == .absent }
      let present: [EtcdEntry?] =
        assumesAbsent ? operations.map { _ in nil } : try await entries(operations.map(\.key))
      var transaction = EtcdTransaction(extra)
      var outcomes: [StoreOutcome] = []
      for (operation, entry) in zip(operations, present) {
        let key = operation.key
        outcomes.append(StoreRecord(key, entry).refusal(of: operation) ?? .applied)
        guard outcomes.last == .applied else { continue }
        transaction.conditions.append(
          operation.expectation == .any ? .hasNoLease(key) : .modified(key, at: entry?.modified ?? 0))
        transaction.steps.append(operation.value.map { .put(key, value: $0) } ?? .delete(EtcdRange(key: key)))
      }
      if transaction.conditions.isEmpty { return outcomes }
      if try await session.run(transaction).succeeded { return outcomes }
    }
    throw StoreError(.unavailable, "other clients of \(address) keep rewriting the same keys")
  }

  // MARK: Migration

  func preflight() async throws -> StoreDescription {
    var range = EtcdRange(from: scope.prefix, to: scope.end)
    range.limit = 1
    let count = try await session.read(range).count
    let version = try? await session.client.call("Maintenance/Status", ByteBuffer(), isWrite: false) {
      try EtcdResponse.text($0)
    }
    return StoreDescription(
      product: version.map { "etcd \(printable($0.utf8))" } ?? "etcd", estimatedKeys: count,
      warnings: [
        "the migration adds to etcd's history, which counts against its quota: enable auto-compaction"
      ],
      revocation: scope.etcdRevocation)
  }

  func fence(_ claim: StoreClaim, expecting identity: StoreIdentity?) async throws -> StoreIdentity {
    let keys = EtcdMigrationKeys(claim, behind: scope)
    do {
      return try await session.fence(keys, expecting: identity)
    } catch let error as StoreError where error.code == .denied {
      throw StoreError(.denied, "\(error); a migration also writes keys under \(printable(keys.all.prefix))")
    }
  }

  func receipts() async throws -> [StoreReceipt] {
    let keys = try session.keys().receipts
    var receipts: [StoreReceipt] = []
    var cursor: StoreCursor? = .start
    while let start = cursor {
      let (entries, next) = try await page(of: keys, from: start)
      receipts += try entries.map {
        try StoreReceipt(name: $0.key.dropFirst(keys.prefix.count), key: $0.value)
      }
      cursor = next
    }
    return receipts.sorted { $0.ordinal < $1.ordinal }
  }

  func remove(_ receipts: [StoreReceipt]) async throws {
    let keys = try session.keys()
    for batch in receipts.batches(count: Self.transactionKeys) {
      try await session.run(EtcdTransaction(batch.map { .delete(EtcdRange(key: keys.key(of: $0))) }))
    }
  }

  func openFeed() async throws -> any StoreFeed { try await EtcdFeed(self) }

  /// etcd acknowledges a write only when a quorum has it, so there is nothing to wait for.
  func prepareSwitch(within timeout: Duration) async throws {
    guard !isReadOnly else { throw StoreError.readOnly(address) }
    try await session.checkGuard()
  }

  func cleanUp() async throws {
    let own = try session.keys().all
    try await session.run(EtcdTransaction([.delete(EtcdRange(from: own.prefix, to: own.end))]))
  }
}

extension StoreRecord {
  fileprivate init(_ key: [UInt8], _ entry: EtcdEntry?, readAt revision: Int64 = 0) {
    self.init(
      key: key, content: entry.map { $0.hasLease ? .unsupported(.lease) : .value($0.value) } ?? .absent,
      expiringValue: entry?.hasLease == true ? entry?.value : nil)
    self.revision = entry?.modified ?? revision
  }
}
