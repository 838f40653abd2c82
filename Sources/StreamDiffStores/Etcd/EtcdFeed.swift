import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire
import Synchronization

/// A watch on the prefix and on the migration's own keys. It never resumes, so a compaction cannot hide a deletion.
final class EtcdFeed: StoreFeed {
  let startRevision: Int64
  private let store: EtcdStore
  private let queue: ChangeQueue
  private let reader: Task<Void, Never>
  /// A revision up to which every change is queued or precedes the watch. It can be ahead of the last event.
  private let settled: Mutex<Int64>

  init(_ store: EtcdStore) async throws {
    let keys = try store.session.keys()
    let client = store.session.client
    let connection = try await client.connect()
    let start = try await store.session.read(EtcdRange(key: keys.guardKey)).revision
    let queue = ChangeQueue()
    startRevision = start
    settled = Mutex(start)
    self.store = store
    self.queue = queue
    reader = Task {
      do {
        try await Self.watch(store, keys, over: connection, into: queue)
      } catch {
        queue.fail(
          error as? StoreError
            ?? StoreError(.gap, "the watch on \(store.address) ended: \(printable("\(error)".utf8))"))
      }
    }
    try await queue.wait(for: 1, atMost: client.dialer.timeout)
    try await store.session.checkGuard()
  }

  deinit { reader.cancel() }

  var pending: Int { queue.count }
  var lag: Duration { queue.lag }

  func wait(atMost timeout: Duration) async { await queue.wait(atMost: timeout) }

  func take(atMost limit: Int) async throws -> [StoreRecord] {
    try await queue.take(atMost: limit) { try await store.readSome($0) }
  }

  /// Writes a key and waits for its event. etcd's progress notifications will not do, because they overtake events.
  func barrier() async throws -> Int {
    let session = store.session
    try queue.check()
    do {
      let put = EtcdTransaction([.put(try session.keys().barrier, value: [])])
      try await queue.wait(for: session.run(put).revision, atMost: session.client.dialer.timeout)
    } catch let error as StoreError where error.code == .full {
      try await catchUpWithoutWriting()
    }
    return queue.count
  }

  /// The barrier for a full etcd. It reads the prefix once if the revision is ahead of the last event.
  private func catchUpWithoutWriting() async throws {
    let session = store.session
    try await session.checkGuard()
    let target = try await session.read(EtcdRange(key: session.keys().guardKey)).revision
    while case let known = max(queue.revision, settled.withLock { $0 }), known < target {
      if let change = try await store.revisionOfChange(after: known, through: target) {
        try await queue.wait(for: change, atMost: session.client.dialer.timeout)
      } else {
        settled.withLock { $0 = max($0, target) }
      }
    }
    try queue.check()
  }

  func close() async {
    queue.fail(.closed)
    reader.cancel()
    await reader.value
  }

  private static func watch(
    _ store: EtcdStore, _ keys: EtcdMigrationKeys, over connection: EtcdConnection, into queue: ChangeQueue
  ) async throws {
    let scope = store.scope
    let stream = try await connection.rpc.open("/etcdserverpb.Watch/Watch")
    defer { withExtendedLifetime(connection) { stream.cancel() } }
    try await stream.send(
      EtcdRange(from: scope.prefix, to: scope.end == nil ? nil : keys.all.end).encodeWatch())
    let guardKey = keys.guardKey
    while let message = try await stream.next() {
      switch try EtcdWatchResponse(decoding: message) {
      case .events(let entries):
        if entries.contains(where: { $0.created == 0 && $0.key == guardKey }) {
          throw StoreError.wiped(store.address)
        }
        // Revision 1 is the empty store; here it stands for the confirmation of the watch.
        let events = entries.filter { scope.contains($0.key) }.map { (key: $0.key, revision: $0.modified) }
        queue.add(events, through: entries.last?.modified ?? 1)
      case .canceled(let reason) where reason.contains("permission denied"):
        throw store.session.client.dialer.denial(
          "cannot watch from \(printable(scope.prefix)) through \(printable(keys.all.prefix))")
      case .canceled(let reason):
        throw StoreError(
          .gap,
          "\(store.address) cancelled the watch: \(reason.isEmpty ? "compacted" : printable(reason.utf8))")
      }
    }
    throw StoreError(.gap, "\(store.address) ended the watch")
  }
}
