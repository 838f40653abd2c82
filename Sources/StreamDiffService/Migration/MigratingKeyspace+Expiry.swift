import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffStores
import StreamDiffFiles

/// Redis treats a key as absent from its deadline on, while a group deletes it a little later. A client that has seen the key
/// absent must not find or refresh it after a switch, so calls that depend on a due key commit its expiry first.
///
/// Only a scan or a local read may still show such a key. Expiry causes no stray, snapshot or suspension. A TTL that is
/// shortened in Redis, and runs out before the leader has read it, counts as a direct deletion. If the clock of an
/// owning Redis jumps forward, the group copies the early expiry. If the group owns, the leader restores those keys
/// once that clock is right.
extension MigratingKeyspace {
  /// Whether `expireIfDue` may have work to do. It does not wait for the disk.
  func mayBeDue(_ key: [UInt8]) -> Bool {
    switch try? replica.get(key, in: name.deadlines, blocking: false) {
    case .absent: false
    case .found(let bytes, _): KeyDeadline(bytes: bytes).map { $0 <= replica.expiryTime } ?? false
    case .wouldBlock, nil: true
    }
  }

  /// - Returns: false if the log refused the expiry, because the owner is changing.
  func expireIfDue(_ key: [UInt8]) async throws -> Bool {
    guard record?.plan.movesDeadlines == true, mayBeDue(key) else { return true }
    let deadline = try await environment.pool.run { try replica.view().deadline(of: key, in: name) }
    guard let deadline, deadline <= replica.expiryTime else { return true }
    let operations = try EncodedOperations([Operation(expiring: key, at: deadline)])
    let batch = OperationBatch(keyspace: name, kind: .plain, operations: operations)
    return try await replica.propose(.operations(batch)).outcome != .refused(.migrating(name))
  }

  /// The group's answer to a Get. A due key is absent, also while a freeze or a full disk delays its expiry.
  func liveRecord(of key: [UInt8]) async throws -> StoreRecord {
    _ = try? await expireIfDue(key)
    let found = try await record(of: key)
    let isDue = record?.plan.movesDeadlines == true && found.deadline.isDue(at: replica.expiryTime)
    return isDue ? StoreRecord(key: key, content: .absent) : found
  }
}
