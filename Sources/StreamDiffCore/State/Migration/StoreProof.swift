/// The group's evidence that a store still has everything that the group copied from it or acknowledged for it.
///
/// After a coordinator has read or written an owning store, it raises the store's `StoreMark` on each shard that still has
/// the recorded one, and commits the new mark here. Only then does it commit the copy, or answer the client. A store that
/// later lacks any of that data therefore also lacks the mark.
///
/// A store can lose writes and keep its identity: Redis keeps its run id through a failback, and a restored etcd can
/// pass its former revision. But each shard restores a prefix of its writes, and no mark is written twice, so an
/// abandoned branch cannot catch up. Checking each server's incarnation excludes a failover between the data and the
/// mark. The loss of direct writes that were not copied yet cannot be detected. Adding a primary to an owning Redis
/// Cluster can suspend the copying.
package struct StoreProof: Hashable, Sendable {
  /// Why the group must not follow a store any longer.
  package enum Breach: UInt8, Sendable, CustomStringConvertible {
    case lostWrites = 1
    case evicted
    case possiblyEvicted

    package var description: String {
      switch self {
      case .lostWrites:
        "has lost writes that the group copied or acknowledged: it failed over, or was wiped, restored or replaced"
      case .evicted: "has evicted keys: set its maxmemory-policy to noeviction"
      case .possiblyEvicted:
        "lacks keys after a restart, a failover or a change of its settings, and may have evicted them"
      }
    }
  }

  package enum Verdict: Hashable, Sendable {
    case continuous
    /// End the epoch, and use nothing that was read since the last proof. The next epoch judges the store again.
    case interrupted
    /// As `interrupted`, because this server is not a primary.
    case replica(String)
    /// A later epoch has written a mark.
    case superseded
    case broken(Breach)
  }

  private static let version: UInt8 = 1

  private let migration: MigrationID
  private let generation: UInt16
  /// The last epoch whose coordinator maintained the proof.
  package private(set) var epoch: LogIndex
  /// Every shard must hold at least this mark; `nil` if the store has nothing to prove yet.
  package private(set) var mark: StoreMark?
  /// Whether `mark` follows every write that the group copied or acknowledged. Only then may the migration go on with
  /// other primaries than before. A stored migration may have begun without marks, and a full etcd accepts none.
  package private(set) var allowsFailover = false
  package private(set) var servers: [StoreObservation.Server] = []
  /// A checksum of the last recorded `StoreObservation.incarnation`.
  private var incarnation: UInt32 = 0
  /// Whether Redis may have evicted keys without leaving a trace in its counters. Until a comparison has found no key
  /// missing, a missing key is no direct deletion but a breach.
  package var needsComparison = false
  /// A revision that follows the deletions which no mark covers, because etcd was full. A restore has undone them if etcd
  /// has a lower revision, or a key that the group lacks and that was last written at or before this one.
  package var unmarkedDeletions: UInt64?
  /// The reason for the present suspension.
  package var breach: Breach?

  /// The proof that a coordinator commits after its claim, and before it uses the store.
  /// - Parameters:
  ///   - record: the record after the claim.
  ///   - previous: the record's epoch before the claim.
  package init(continuing stored: Self?, _ record: MigrationRecord, after previous: LogIndex?) {
    migration = record.id
    generation = record.generation
    epoch = record.epoch
    // A store that is only a copy may lose data, and an operator who resumes accepts the store as it is.
    guard let stored, stored.belongs(to: record), record.owner == .store else { return }
    mark = stored.mark
    servers = stored.servers
    incarnation = stored.incarnation
    needsComparison = stored.needsComparison
    unmarkedDeletions = stored.unmarkedDeletions
    allowsFailover = stored.allowsFailover && stored.epoch == previous
  }

  package func belongs(to record: MigrationRecord) -> Bool {
    migration == record.id && generation == record.generation
  }

  /// - Parameters:
  ///   - incarnation: that of the epoch's first observation; `nil` if this is the first.
  ///   - token: the epoch's fencing token.
  package func verdict(
    on seen: StoreObservation, since incarnation: String?, token: UInt64, owner: MigrationSide
  ) -> Verdict {
    if let replica = seen.replica { return .replica(replica) }
    if seen.marks.contains(where: { ($0?.token ?? 0) > token }) { return .superseded }
    let unbroken: Verdict = incarnation == nil || incarnation == seen.incarnation ? .continuous : .interrupted
    if let unmarkedDeletions, let revision = seen.revision, revision < unmarkedDeletions {
      return .broken(.lostWrites)
    }
    guard let mark else { return unbroken }
    // Eviction comes first, because it can also remove a mark.
    if seen.servers.contains(where: { mayHaveEvicted($0, isWatched: incarnation != nil) }) {
      // A copy may evict, but it must not become the owner on a comparison that the eviction followed.
      return owner == .store ? .broken(.evicted) : .interrupted
    }
    guard seen.marks.allSatisfy({ $0.map { $0 >= mark } ?? false }) else { return .broken(.lostWrites) }
    return unbroken
  }

  /// The proof to commit after an attempt to write `next` was judged `continuous`.
  package func recording(_ seen: StoreObservation, advancedTo next: StoreMark) -> Self {
    var proof = self
    if seen.isAdvanced { proof.mark = next }
    proof.allowsFailover = seen.isAdvanced
    proof.servers = seen.servers
    proof.incarnation = Self.checksum(ofIncarnation: seen)
    proof.needsComparison = needsComparison || mayHideEvictions(seen)
    return proof
  }

  /// A restart or a failover loses the eviction counter, and a policy can change and change back between two observations.
  package func mayHideEvictions(_ seen: StoreObservation) -> Bool {
    guard !servers.isEmpty else { return false }
    return incarnation != Self.checksum(ofIncarnation: seen)
      || zip(servers, seen.servers).contains { before, now in
        before.evictedKeys != now.evictedKeys && before.reconfigurations != now.reconfigurations
      }
  }

  private static func checksum(ofIncarnation seen: StoreObservation) -> UInt32 {
    CRC32C(Array(seen.incarnation.utf8)).rawValue
  }

  /// Whether a server may have evicted keys without a TTL since the last proof.
  /// - Parameter isWatched: whether the policy was observed all along. Otherwise it may have changed and changed back.
  private func mayHaveEvicted(_ server: StoreObservation.Server, isWatched: Bool) -> Bool {
    guard let before = servers.first(where: { $0.id == server.id }) else {
      // Its predecessor's evictions reached it as deletions, which it does not count.
      return server.policy == .allKeys || servers.contains { $0.policy == .allKeys }
        || (server.policy == .noEviction && server.evictedKeys > 0)
    }
    guard server.evictedKeys != before.evictedKeys else { return false }
    if before.policy == .allKeys || server.policy == .allKeys { return true }
    // CONFIG RESETSTAT
    if server.evictedKeys == 0 { return false }
    guard before.policy == .volatile || server.policy == .volatile else { return true }
    return !isWatched && server.reconfigurations != before.reconfigurations
  }
}

/// The proof is the control record of kind `zones` under the migrating keyspace's name. It enters the group root,
/// and is removed with the keyspace. Integers are little-endian:
///
///     version u8 = 1 | migration 16 | generation u16 | epoch u64 | token u64 | count u64 (0: no mark)
///     | allows failover u8 | breach u8 (0: none) | needs comparison u8 | incarnation u32
///     | unmarked deletions u64 (0: none)
///     | for each server: id u32, policy u8, evicted u64, reconfigurations u64
extension StoreProof {
  package static func key(of keyspace: KeyspaceName) -> ControlKey {
    ControlKey(kind: .zones, keyspace: keyspace)
  }

  package func encode() -> [UInt8] {
    var bytes = [Self.version] + migration.bytes
    bytes.append(littleEndian: generation)
    let numbers: [UInt64] = [epoch.rawValue, mark?.token ?? 0, mark?.count ?? 0]
    for number in numbers { bytes.append(littleEndian: number) }
    bytes += [allowsFailover ? 1 : 0, breach?.rawValue ?? 0, needsComparison ? 1 : 0]
    bytes.append(littleEndian: incarnation)
    bytes.append(littleEndian: unmarkedDeletions ?? 0)
    for server in servers {
      bytes.append(littleEndian: server.id)
      bytes.append(server.policy.rawValue)
      bytes.append(littleEndian: server.evictedKeys)
      bytes.append(littleEndian: server.reconfigurations)
    }
    return bytes
  }

  /// - Returns: `nil` unless `encode` produces exactly these bytes.
  package init?(decoding bytes: [UInt8]) {
    var reader = LittleEndianReader(bytes)
    guard reader.u8() == Self.version, let migration = reader.id(MigrationID.self),
      let generation = reader.u16(),
      let epoch = reader.u64(), let token = reader.u64(), let count = reader.u64(), let allows = reader.u8(),
      let breach = reader.u8(), let needs = reader.u8(), let incarnation = reader.u32(),
      let unmarked = reader.u64()
    else { return nil }
    self.migration = migration
    self.generation = generation
    self.epoch = LogIndex(epoch)
    self.breach = Breach(rawValue: breach)
    mark = count == 0 ? nil : StoreMark(token: token, count: count)
    allowsFailover = allows == 1
    needsComparison = needs == 1
    self.incarnation = incarnation
    unmarkedDeletions = unmarked == 0 ? nil : unmarked
    while let id = reader.u32(), let policy = reader.u8().flatMap(StoreObservation.Server.Policy.init),
      let evicted = reader.u64(), let reconfigurations = reader.u64()
    {
      servers.append(.init(id: id, policy: policy, evictedKeys: evicted, reconfigurations: reconfigurations))
    }
    guard encode() == bytes else { return nil }
  }
}

extension ControlTable {
  package func storeProof(of keyspace: KeyspaceName) -> StoreProof? {
    self[StoreProof.key(of: keyspace)].flatMap { StoreProof(decoding: $0) }
  }
}
