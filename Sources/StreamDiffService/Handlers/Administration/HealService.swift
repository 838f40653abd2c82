import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffFiles
import StreamDiffTransport
import StreamDiffWire

/// `streamdiff.v1.Group/Heal`: finds the damaged values of a keyspace on this replica, and takes intact ones from the client.
///
/// Healing needs no log entry, so it works on a read-only or withdrawn member. A member refuses it if it has diverged,
/// was left behind or is below the disk floor. `check` still reports a healed value's old bytes in a blob file, until a
/// compaction rewrites that file.
struct HealService: Sendable {
  private static let reportPeriod: Duration = .seconds(1)
  /// A response stops listing entries at this size of keys and values, so that the answer fits a message.
  private static let requestBytes: Int = 1 << 20
  private static let listed: Int = 100

  let replica: Replica
  let pool: ReadPool

  var router: RPCRouter { RPCRouter(["/\(GroupService.name)/Heal": .stream(heal)]) }

  @Sendable private func heal(_ stream: ServerStream) async throws {
    do {
      let request = try HealRequest(decoding: await stream.request())
      let name = try KeyValueService.keyspace(request.keyspace)
      // The push that asks for this has reached the leader, perhaps through a relay. Any member compares a version.
      if request.isKnownOnly, VersionRead(stream.metadata) == nil { try await replica.waitForLeader() }
      if let reason = replica.health.readRefusal, !replica.canBeHealed { throw reason }
      guard let keyspace = replica.store.keyspace(named: name) else {
        throw GRPCStatus(missing: name)
      }
      // The replica must stay open until the result has left.
      try await replica.healing {
        var result = try await search(keyspace, knownOnly: request.isKnownOnly, stream)
        if !request.isKnownOnly || result.healed > 0 { try await pool.run { try replica.didHeal() } }
        if !request.isKnownOnly { replica.patches.clearSteps(of: keyspace) }
        await replica.untilHaltIsRetried()
        result.isComplete = true
        try await stream.send(result.encode())
      }
    } catch {
      throw RPCError(mapping: error)
    }
  }

  private func search(_ keyspace: KeyspaceRecord, knownOnly: Bool, _ stream: ServerStream) async throws
    -> HealResponse
  {
    var progress = HealResponse()
    progress.nodeID = replica.raft.id
    progress.isArchive = try await pool.run { try isArchive(keyspace) }
    var names: [[UInt8]] = []
    var search = DamageSearch(in: keyspace.name)
    let version = knownOnly ? VersionRead(stream.metadata) : nil
    var hasSkipped = false
    if knownOnly {
      guard
        let known = DamageSearch(
          forKnownDamageIn: keyspace.name, of: replica.store, readsOldVersions: version != nil)
      else {
        return progress
      }
      search = known
    }
    var reported = ContinuousClock.now
    while !search.isComplete {
      var found = try await replica.readPart(of: &search, on: pool)
      if let version, !found.isEmpty {
        let own = try await pool.run { [found] in try select(found, in: version, of: keyspace.name) }
        if own.count < found.count { hasSkipped = true }
        found = own
      }
      while !found.isEmpty {
        let asked = Self.takeRequest(from: &found)
        var response = progress
        response.damaged = asked.map { HealResponse.Entry(key: $0.entry.key, digest: $0.entry.digest) }
        try await stream.send(response.encode())
        let answer = try HealRequest(decoding: await stream.request())
        let (healed, remaining) = try await pool.run { try store(answer.values, for: asked) }
        progress.healed += healed
        progress.remaining += remaining.count
        for value in remaining where names.count < Self.listed {
          let name = value.error.file?.path ?? value.entry.key
          if !names.contains(name) { names.append(name) }
        }
      }
      if reported.duration(to: .now) >= Self.reportPeriod {
        try await stream.send(progress.encode())
        reported = .now
      }
    }
    if search.readsAllEntries, progress.remaining == 0, !hasSkipped {
      replica.store.damagedFiles.removeUnlisted(in: keyspace.name)
    }
    progress.remainingNames = names
    return progress
  }

  /// The damaged values that belong to one version. Blocks.
  private func select(_ found: [DamagedValue], in version: VersionRead, of name: KeyspaceName) throws
    -> [DamagedValue]
  {
    let view = try version.pin(replica.view(), of: name)
    guard let keyspace = view.keyspace(named: name) else { return [] }
    return try found.filter { value in
      let key = value.entry.key
      return try view.digests(in: keyspace, ranges: [(key, key + [0])]).first?.digest == value.entry.digest
    }
  }

  /// Only an archive has a record for its top directory, so a damaged one proves it too.
  private func isArchive(_ keyspace: KeyspaceRecord) throws -> Bool {
    guard keyspace.kind == .directory else { return false }
    let view = try replica.view().stored
    do { return try view.get(DirectoryKey.top, in: keyspace) != nil } catch { return error.code == .damaged }
  }

  /// Stores the values that have the right digests. Blocks.
  private func store(_ values: [HealRequest.Value], for asked: [DamagedValue]) throws -> (
    healed: Int, remaining: [DamagedValue]
  ) {
    let supplied = Dictionary(values.map { (Int($0.position), $0.bytes) }) { first, _ in first }
    var hash = SHA256()
    var intact: [(damaged: DamagedValue, bytes: [UInt8])] = []
    var remaining: [DamagedValue] = []
    for (position, damaged) in asked.enumerated() {
      if let bytes = supplied[position],
        EntryDigest.of(key: damaged.entry.key, value: bytes, using: &hash) == damaged.entry.digest
      {
        intact.append((damaged, bytes))
      } else {
        remaining.append(damaged)
        replica.noteDamage(damaged.error)
      }
    }
    guard !intact.isEmpty else { return (0, remaining) }
    try replica.checkSpace()
    return (try replica.store.heal(intact), remaining)
  }

  private static func takeRequest(from found: inout [DamagedValue]) -> [DamagedValue] {
    var bytes = 0
    let taken = found.prefix { value in
      defer { bytes += value.entry.key.count + value.entry.valueBytes }
      return bytes < requestBytes
    }
    found.removeFirst(taken.count)
    return Array(taken)
  }
}
