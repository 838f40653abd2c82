import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// Damaged and missing packs in a simulated group, and the repairs of states with packs.
extension VirtualGroup {
  // MARK: Faults

  mutating func failPackCall(of position: Int) {
    let calls: [DiskCall] = [
      .change(.packCreate), .change(.packWrite), .change(.packLink), .change(.packMove), .change(.packRemove),
      .sync(.packData), .sync(.packName),
    ]
    packs?.count(.failedCall)
    members[position].disk.fail(calls[random.below(calls.count)])
  }

  mutating func damagePack() throws {
    guard let victim = packs?.victim else { return }
    let (disk, state) = (members[victim].disk, members[victim].statePath)
    switch random.below(5) {
    case 0, 1: try takeNewestPack(of: victim)
    case 2:
      let log = Self.directory + "/wal"
      guard let path = disk.packs(in: log).last.map({ log + "/" + $0 }), !disk.contents(path).isEmpty else {
        return
      }
      disk.rot(path, within: disk.contents(path).indices, using: &random)
      noteDamage(.rottenLog)
    default:
      guard let record = disk.placedRecords(in: state).randomElement(using: &random),
        disk.packs(in: state).contains(record.pack)
      else { return }
      disk.rot(state + "/" + record.pack, within: record.range, using: &random)
      noteDamage(.rottenState)
      if record.isOld { packs?.count(.rottenHistory) }
    }
  }

  private mutating func noteDamage(_ event: PackEvent) {
    packs?.hasDamage = true
    packs?.count(event)
  }

  /// A member is stopped, and starts again without the newest pack of its state.
  private mutating func takeNewestPack(of position: Int) throws {
    guard packs?.missing == nil, members[position].process != nil else { return }
    end(position, losesPower: false)
    let (disk, state) = (members[position].disk, members[position].statePath)
    let name = disk.packs(in: state).last
    let records = disk.placedRecords(in: state).filter { $0.pack == name }
    if let name, !records.isEmpty {
      let path = state + "/" + name
      packs?.missing = .init(directory: state, name: name, bytes: disk.contents(path), records: Set(records))
      disk.erase(path)
      noteDamage(.missingPack)
      simulation.add(.packs(.putBack), after: .milliseconds(random.below(4000)))
    }
    try start(position)
  }

  /// The operator obeys the message about a missing pack.
  mutating func putPackBack() throws {
    guard let victim = packs?.victim else { return }
    try checkMissingPack()
    guard let missing = packs?.missing.take(), !missing.records.isEmpty else { return }
    members[victim].disk.plant(missing.path, missing.bytes)
    packs?.returned.insert(missing.path)
    packs?.count(.returnedPack)
  }

  // MARK: Checks

  /// Whether a read on this member may fail with that error.
  func isExpected(_ error: StorageError, on position: Int) -> Bool {
    error.isTrackedDamage && packs?.mayBeDamaged(position) == true
  }

  /// Tells a member that a read has met damage, as its handlers do.
  mutating func report(_ error: StorageError, on position: Int, by reader: String) throws {
    guard isExpected(error, on: position) else {
      throw Broken("\(reader) fails on replica \(position + 1): \(error)")
    }
    guard let process = members[position].process else { return }
    process.replica.status.noteDamage(error)
    simulation.schedule(process)
  }

  /// - Returns: whether the member has halted or withdrawn because of damage that the run has caused.
  mutating func checkDamage(of position: Int, _ status: ReplicaStatus) throws -> Bool {
    guard packs?.mayBeDamaged(position) == true, let process = members[position].process?.number else {
      return false
    }
    try checkMissingPack()
    if let halt = status.halt {
      if halt.isDamage, packs?.halted != process {
        packs?.halted = process
        packs?.count(.halt)
      }
      return halt.isDamage
    }
    guard status.withdrawal != nil, members[position].stateRecord?.condition != .leftBehind else {
      return false
    }
    if packs?.withdrawn != process {
      packs?.withdrawn = process
      packs?.count(.withdrawal)
    }
    return true
  }

  /// No new pack takes the name of a missing one while a record names that. Putting it back would destroy the new one.
  private mutating func checkMissingPack() throws {
    guard let victim = packs?.victim, var missing = packs?.missing, !missing.records.isEmpty else { return }
    defer { packs?.missing = missing }
    let disk = members[victim].disk
    guard let newest = disk.packs(in: missing.directory).last, newest >= missing.name else {
      if disk.image(in: missing.directory) == nil { missing.records = [] }
      return
    }
    missing.records.formIntersection(disk.placedRecords(in: missing.directory))
    if disk.packs(in: missing.directory).contains(missing.name) {
      // Once its records are gone, the number is free, and the same piece may get the same place again.
      let (new, old) = (disk.contents(missing.path), missing.bytes)
      missing.records = missing.records.filter {
        !new.dropFirst($0.range.lowerBound).starts(with: old[$0.range])
      }
    }
    guard !missing.records.isEmpty else { return }
    guard !disk.packs(in: missing.directory).contains(missing.name) else {
      throw Broken("replica \(victim + 1) has a new \(missing.path), although records name the missing one")
    }
    if !missing.hasSuccessor { packs?.count(.packBesideMissing) }
    missing.hasSuccessor = true
  }

  // MARK: Repairs

  /// Builds the copy on the member's own disk, since it shares packs with the former state. The disk's faults can end the attempt.
  mutating func replacePackedState(
    for request: RepairRequest, _ former: StateRecord, with view: StateView, isJudged: Bool
  ) throws {
    let position = request.position
    let (disk, path) = (members[position].disk, "\(Self.directory)/state-\(former.number + 1)")
    let kind: PackEvent =
      former.condition == .leftBehind ? .trustedClone : random.oneIn(2) ? .salvage : .verifiedClone
    let base: EntryID
    do {
      let growing = kind == .salvage ? try salvage(position, into: path) : try clone(position, into: path)
      base = try Self.bring(view, to: growing, isTrusted: kind != .verifiedClone)
    } catch let failure as SourceFailure {
      packs?.count(.abandonedCopy)
      return try report(failure.cause, on: request.source, by: "the source of a copy")
    } catch let error as StorageError {
      guard error.code != .damaged, disk.isDead || !disk.failed.isEmpty || error.code == .noSpace else {
        throw Broken("a state cannot be copied: \(error)")
      }
      packs?.count(.abandonedCopy)
      return
    }
    guard states[base.index].map({ $0 == disk.image(in: path)?.content }) ?? true else {
      throw Broken("the copy of replica \(position + 1) is not the state at entry \(base.index.rawValue)")
    }
    packs?.count(kind)
    end(position, losesPower: false)
    try open(position, adopting: StateRecord(number: former.number + 1, base: base, isUnjudged: !isJudged))
  }

  private func copy(in path: String, of position: Int) throws -> StateCopy {
    let disk = members[position].disk
    return StateCopy(on: try PackWorkload.engine(over: disk.engine(path), on: disk))
  }

  /// Begins a copy with the member's records, and with links to its packs.
  private func clone(_ position: Int, into path: String) throws -> StateCopy {
    let (disk, state) = (members[position].disk, members[position].statePath)
    disk.plantState(members[position].state?.current() ?? EngineImage(), in: path)
    for pack in disk.packs(in: state) { try disk.link(state + "/" + pack, to: path + "/" + pack, .packLink) }
    try disk.syncDirectory(path, .packName)
    return try copy(in: path, of: position)
  }

  /// Begins a copy with what can be read of the member's state.
  private func salvage(_ position: Int, into path: String) throws -> StateCopy {
    let disk = members[position].disk
    disk.plantState(EngineImage(), in: path)
    let copy = try copy(in: path, of: position)
    guard let former = members[position].process?.replica.store else { return copy }
    let salvage = try StateSalvage(from: former, into: copy)
    while try salvage.step() != nil {}
    return copy
  }
}
