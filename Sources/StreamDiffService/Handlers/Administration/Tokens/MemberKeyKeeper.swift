import Logging
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffFiles
import StreamDiffTransport
import StreamDiffWire
import Synchronization

/// Bars the keys of former members, however they have left the group.
///
/// Every member saves the keys that its peers present, because it may later lead or be forced while they are gone. The
/// leader adds those of former members to the group's record, which every member obeys.
///
/// The leader can bar only a key that it has seen, and none while a disk is full.
/// After a renewal, a member connects to its peers again, so that they see its new key. A barred key has no role,
/// but may call `Peer.Succession`, so that the fence works.
///
/// The leader also copies the bars to `MemberKeys.copyKey`. A restored server has only that copy, and takes it for its record.
final class MemberKeyKeeper: Sendable {
  private struct Saved {
    var keys: MemberKeys = MemberKeys()
    var hasFailed: Bool = false
  }

  private let tls: TLSCredentials
  private let path: String
  private let files: any FileSystem
  private let logger: Logger
  private let seen: Mutex<MemberKeys> = Mutex(MemberKeys())
  /// The value of `MemberKeys.copyKey` at the latest refresh, and the last one that the keyspace has refused.
  private let copy: Mutex<(stored: MemberKeys, refused: MemberKeys?)> = Mutex((MemberKeys(), nil))
  /// The key that this server had at the latest refresh.
  private let ownKey: Mutex<KeyID?> = Mutex(nil)
  /// Held while the disk is used. Event loops never take this lock.
  private let saved: Mutex<Saved> = Mutex(Saved())

  init(_ tls: TLSCredentials, _ configuration: ReplicaConfiguration, logger: Logger) {
    self.tls = tls
    self.logger = logger
    path = "\(configuration.directory)/member-keys"
    files = configuration.fileSystem
  }

  /// Call it before the server listens. Blocks.
  func load(beside replica: Replica?) {
    let bytes = try? files.readFile(path, limit: MemberKeys.maximumFileBytes) ?? []
    if let keys = bytes.flatMap(MemberKeys.init(decoding:)) {
      seen.withLock { $0 = keys }
      saved.withLock { $0.keys = keys }
    } else {
      logger.warning("cannot read \(path), so this member can bar only the keys that it sees from now on")
    }
    if let replica { refresh(from: replica, nil) }
  }

  /// Takes in the peers' keys, obeys the group's record, and saves what is new. Blocks.
  func refresh(from replica: Replica, _ network: PeerNetwork?) {
    saved.withLock { saved in
      readCopy(from: replica)
      guard let group = replica.members else {
        return tls.use(KeyBars(keys: record(in: replica).allKeys.filter { $0 != tls.ownKey }))
      }
      var keys = seen.withLock { $0 }
      if let network { keys.note(network.presentedKeys.withLock { $0 }) }
      if let own = group[replica.raft.id], let key = tls.ownKey {
        keys.note(MemberKeys.Entry(directory: own.directory, key: key))
        // Open connections outlive a renewal, so the peers would not see the new key.
        let previous = ownKey.withLock { exchange(&$0, with: key) }
        if previous != nil, previous != key { network?.repeatGreetings() }
      }
      seen.withLock { $0 = keys }
      // Read first, so that the record is at least as new.
      let basis = replica.store.members
      tls.use(KeyBars(keys: record(in: replica).keys(barredIn: group, seen: keys), basis: basis))
      save(keys, &saved)
    }
  }

  private func readCopy(from replica: Replica) {
    switch try? replica.get(MemberKeys.copyKey, in: .reserved, blocking: true) {
    case .found(let value, _)?: copy.withLock { $0.stored = MemberKeys(decoding: value) ?? MemberKeys() }
    case .absent?: copy.withLock { $0.stored = MemberKeys() }
    default: break
    }
  }

  private func save(_ keys: MemberKeys, _ saved: inout Saved) {
    guard keys != saved.keys else { return }
    do {
      try files.replaceFile(path, with: keys.encode())
      saved = Saved(keys: keys)
    } catch {
      if !exchange(&saved.hasFailed, with: true) { logger.warning("cannot save the members' keys: \(error)") }
    }
  }

  // MARK: As the leader

  /// Records the keys of former members. On a full disk, it does nothing yet.
  func barFormerMembers(of replica: Replica) async throws {
    guard let group = replica.members, group[replica.raft.id] != nil else { return }
    let current = record(in: replica)
    let next = plan(after: current, for: group, replica)
    if next != current {
      try await replace(current, by: next, in: replica)
      logger.notice("barred the keys of former members")
    }
    let barred = next.barred(in: group, seen: seen.withLock { $0 })
    guard copy.withLock({ $0.stored != barred && $0.refused != barred }) else { return }
    let operation = Operation(key: MemberKeys.copyKey, change: .put(value: barred.encode()))
    let batch = OperationBatch(
      keyspace: .reserved, kind: .plain, operations: try EncodedOperations([operation]))
    // The next round tries again after a failure, such as a full disk.
    guard let applied = try? await replica.propose(.operations(batch)) else { return }
    copy.withLock { if case .refused = applied.outcome { $0.refused = barred } else { $0.stored = barred } }
  }

  /// Lets replicas keep their keys once they are added, even barred ones.
  func admit(_ newcomers: [GroupMember], to replica: Replica, dialer: Dialer) async throws {
    // A bar that is still due must not follow the addition.
    try await barFormerMembers(of: replica)
    guard let group = replica.members, !record(in: replica).isEmpty else { return }
    var entries: [MemberKeys.Entry] = []
    for member in newcomers {
      guard let address = ServerAddress(member.address),
        let key = try await dialer.connect(to: address).serverCertificate?.keyID
      else { continue }
      entries.append(MemberKeys.Entry(directory: member.directory, key: key))
    }
    let current = record(in: replica)
    let next = current.admitting(entries, to: group)
    if next != current { try await replace(current, by: next, in: replica) }
  }

  /// What becomes of the keys of members that have just been removed.
  func outcome(ofRemoving removed: [GroupMember], from replica: Replica) -> ChangeMembersResponse {
    var response = ChangeMembersResponse()
    guard let group = replica.members else { return response }
    let seen = seen.withLock { $0 }
    let next = plan(after: record(in: replica), for: group, replica)
    for member in removed {
      let keys = seen.keys(of: member.directory)
      if !keys.isDisjoint(with: next.keys(heldIn: group, seen: seen)) {
        response.shared.append(member.node)
      } else if !keys.isEmpty, keys.isSubset(of: next.keys(barredIn: group, seen: seen)) {
        response.barred.append(member.node)
      }
    }
    return response
  }

  private func plan(after current: MemberKeys, for group: GroupMembers, _ replica: Replica) -> MemberKeys {
    let next = current.barringFormerMembers(of: group, seen: seen.withLock { $0 })
    return next == current || replica.parts.mayUse(.ledger, now: replica.now) ? next : current
  }

  private func record(in replica: Replica) -> MemberKeys {
    replica.store.controls[MemberKeys.recordKey].flatMap(MemberKeys.init(decoding:))
      ?? copy.withLock { $0.stored }
  }

  private func replace(_ current: MemberKeys, by next: MemberKeys, in replica: Replica) async throws {
    let expected = replica.store.controls[MemberKeys.recordKey].map { _ in current.encode() }
    let update = ControlUpdate(key: MemberKeys.recordKey, expected: expected, value: next.encode())
    guard case .refused(let refusal) = try await replica.propose(.control(update)).outcome else { return }
    throw MemberRefusal(refusal == .controlChanged ? .unavailable : .unsafe, "\(refusal)")
  }
}
