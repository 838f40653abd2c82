import Dispatch
import NIOCore
import StreamDiffCore
import StreamDiffTransport
package import StreamDiffWire
import Synchronization

/// Makes the calls of `Snapshots/Read` for one keyspace, and keeps the records that they have returned last.
package final class SnapshotReader: Sendable {
  package struct Answer: Sendable {
    package var items: [ContentItem] = []
    package var files: Int = 0
  }

  /// An entry of a leaf.
  package struct Entry: Sendable {
    package let record: DigestRecord
    /// Known for the short records of a directory keyspace.
    package let value: [UInt8]?

    package init(record: DigestRecord, value: [UInt8]?) {
      self.record = record
      self.value = value
    }
  }

  /// Forgets the leaves that were not used while `cachedBytes` of others were.
  private struct Cache {
    var recent: [Digest: [Entry]] = [:]
    var older: [Digest: [Entry]] = [:]
    var recentBytes: Int = 0

    mutating func add(_ entries: [Entry], of leaf: Digest) {
      if recentBytes >= SnapshotReader.cachedBytes {
        older = exchange(&recent, with: [:])
        recentBytes = 0
      }
      recent[leaf] = entries
      recentBytes += entries.reduce(0) {
        $0 + MemoryLayout<Entry>.stride + $1.record.key.count + ($1.value?.count ?? 0)
      }
    }
  }

  /// Enough for the entries that a session has compared and not sent yet.
  private static let cachedBytes: Int = 32 << 20
  private static let newLeasesPerCall: Int = 2
  /// A third of a lease.
  private static let renewalPeriod: Duration = .seconds(10)

  package let keyspace: KeyspaceName
  package let index: LogIndex
  private let client: StreamDiffClient
  private let cache: Mutex<Cache> = Mutex(Cache())
  /// The calls for which threads wait; `nil` after `cancel`.
  private let waiting: Mutex<[Task<Void, Never>]?> = Mutex([])

  /// - Parameter client: holds a lease on the snapshot.
  package init(of keyspace: KeyspaceName, at index: LogIndex, with client: StreamDiffClient) {
    self.keyspace = keyspace
    self.index = index
    self.client = client
  }

  package var damage: ClientFailure {
    ClientFailure(
      .verification, "keyspace \(keyspace) of snapshot \(index.rawValue) has arrived damaged: try again")
  }

  package func request(_ part: ContentRequest.Part) -> ContentRequest {
    ContentRequest(part, of: keyspace.description)
  }

  /// It takes no new lease, so it also works with that of a view.
  /// - Returns: `nil` if the keyspace has no versions.
  package func history() async throws -> TaggedHistory? {
    let items: [ContentItem] = try await attempt(request(.history)).items
    guard !items.isEmpty else { return nil }
    guard items.count == 2, let history = TaggedHistory(decoding: items[0].value, ledger: items[1].value)
    else {
      throw damage
    }
    return history
  }

  /// Keeps the snapshot while the client only writes or waits. A large restore causes snapshots that would replace it.
  package func renewLease() async throws {
    while true {
      try await Task.sleep(for: Self.renewalPeriod)
      // The next read reports a failure that lasts.
      _ = try? await call(request(.values))
    }
  }

  /// If the member that has granted the lease is gone, any other that has the snapshot takes over.
  package func call(_ request: ContentRequest) async throws -> Answer {
    for _ in 0..<Self.newLeasesPerCall {
      do { return try await attempt(request) } catch  where Self.needsNewLease(after: error) {
        client.connection.unpin()
        _ = try await client.acquire(index)
      }
    }
    return try await attempt(request)
  }

  /// A call is invalid if it has left while another one was replacing the lease.
  private static func needsNewLease(after error: any Error) -> Bool {
    let codes: [GRPCStatusCode?] = [.failedPrecondition, .notFound, .invalidArgument]
    return codes.contains((error as? RPCError)?.status.code) || ClientFailure(error).kind == .unreachable
  }

  private func attempt(_ request: ContentRequest) async throws -> Answer {
    try await client.connection.run { rpc in
      let stream = try await rpc.open(
        StreamDiffClient.path("Snapshots/Read"), metadata: StreamHeartbeat.metadata)
      defer { stream.cancel() }
      let messages = Count()
      return try await IdleTimeout.run(on: stream, progress: { messages.value }) {
        // If the call has already ended, `next` throws the reason.
        try? await stream.sendLast(request.encode())
        var answer = Answer()
        while let bytes = try await stream.next() {
          messages.add(1)
          guard bytes.readableBytes > 0 else { continue }
          let response = try ContentResponse(decoding: bytes)
          guard let items = response.items() else { throw damage }
          answer.items += items
          answer.files = response.files
        }
        return answer
      }
    }
  }

  /// Blocks until the answer has arrived, because a session reads its source on threads.
  package func wait(for request: ContentRequest) throws -> [ContentItem] {
    let result = AsyncCondition<Result<Answer, any Error>>(.failure(CancellationError()))
    let done = DispatchSemaphore(value: 0)
    let task: Task<Void, Never> = try waiting.withLock { tasks in
      guard tasks != nil else { throw CancellationError() }
      let task = Task { @Sendable in
        defer { done.signal() }
        do {
          let answer = try await self.call(request)
          result.withLock { $0 = .success(answer) }
        } catch {
          // The call has had its retries, and the push must not take the failure for one of its own connection.
          let failure = ClientFailure(error)
          result.withLock { $0 = .failure(ClientFailure(failure.kind, failure.detail)) }
        }
      }
      tasks?.append(task)
      return task
    }
    done.wait()
    waiting.withLock { $0?.removeAll { $0 == task } }
    return try result.withLock { $0 }.get().items
  }

  /// Makes `wait` fail, now and later.
  package func cancel() {
    for task in waiting.withLock({ $0.take() }) ?? [] { task.cancel() }
  }

  // MARK: Cache

  /// The versions of a keyspace share most leaves, so a leaf is known by its digest.
  package func entries(of leaf: Digest) -> [Entry]? { cache.withLock { $0.recent[leaf] ?? $0.older[leaf] } }

  package func keep(_ entries: [Entry], of leaf: Digest) { cache.withLock { $0.add(entries, of: leaf) } }
}
