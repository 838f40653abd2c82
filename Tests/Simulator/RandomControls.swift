import StreamDiffCore

/// Commands that change control records: drained zones, and a mirror or a migration of one keyspace.
struct RandomControls {
  let keyspace: KeyspaceName
  /// The sessions that a mirror or a forwarded write may use.
  let sessions: [SessionID]

  /// Most commands fit `controls`. Some are out of date, and must be refused.
  /// - Parameter level: the feature level that the replica has applied.
  func next(after controls: ControlTable, level: FeatureLevel, using random: inout SeededRandom) throws
    -> Command
  {
    guard level >= .control else { return .featureLevel(.control) }
    switch random.below(8) {
    case 0:
      let zones: [UInt8]? = random.oneIn(3) ? nil : [1] + Array("zone-\(random.below(3))".utf8)
      return update(DrainedZones.key, to: zones, in: controls, using: &random)
    case 1:
      let isAttached = controls.mirror(of: keyspace) != nil
      let record = isAttached && !random.oneIn(4) ? nil : mirror(using: &random).encode()
      return update(ControlKey(kind: .mirror, keyspace: keyspace), to: record, in: controls, using: &random)
    default:
      let record = controls.migration(of: keyspace)
      let action = try record.map { try step(of: $0, using: &random) } ?? start(using: &random)
      let epoch = random.oneIn(10) ? .zero : record?.epoch ?? .zero
      return .migration(MigrationCommand(action, in: keyspace, epoch: epoch))
    }
  }

  private func update(
    _ key: ControlKey, to value: [UInt8]?, in controls: ControlTable, using random: inout SeededRandom
  ) -> Command {
    .control(ControlUpdate(key: key, expected: random.oneIn(6) ? [0] : controls[key], value: value))
  }

  private func mirror(using random: inout SeededRandom) -> MirrorRecord {
    let session = sessions[random.below(sessions.count)]
    let source = MirrorIdentity(group: GroupID(high: 7, low: 7))
    return MirrorRecord(
      of: MirrorOrigin(source, keyspaceID: 1, kind: .plain, index: .zero), client: session, session: session,
      position: MirrorPosition(index: .zero, time: 0))
  }

  private func start(using random: inout SeededRandom) -> MigrationAction {
    let plan = MigrationPlan(store: "etcd://store:1", origin: random.oneIn(2) ? .store : .group)
    return .start(
      MigrationRecord(id: MigrationID(high: 0, low: random.next()), plan: plan, home: Self.home))
  }

  private static let home = MigrationHome(nil, inode: 1)

  private func step(of record: MigrationRecord, using random: inout SeededRandom) throws -> MigrationAction {
    switch random.below(16) {
    case 0: return .claim
    case 1: return record.owner == .group ? .finish : .suspend(.storeAbandoned)
    case 2...4 where record.owner == .store:
      let change: Operation.Change = random.oneIn(4) ? .delete : .put(value: [UInt8(random.below(256))])
      return .copy(
        try EncodedOperations([Operation(key: Array("key \(random.below(70))".utf8), change: change)]))
    case 5 where record.owner == .store:
      let ordinal = Ordinal(UInt64(1 + random.below(2)))
      return .settle(sessions[random.below(sessions.count)], ordinal, isConflict: random.oneIn(3))
    default: break
    }
    if let freeze = record.freeze {
      return random.oneIn(3) ? .thaw(freeze: freeze) : .switchOwner(freeze: freeze)
    }
    if record.suspension != nil { return .resume(Self.home, acceptsLoss: false) }
    return record.stage == .shadow ? .freeze : .advance(record.stage == .copy ? .tail : .shadow)
  }
}

extension ControlTable {
  var hasZonesOrMirror: Bool { !records(of: .zones).isEmpty || !records(of: .mirror).isEmpty }
}
