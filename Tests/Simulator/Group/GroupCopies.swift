import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

// Members whose state has to be replaced. How the copy travels is not simulated: it is there at once.

/// A member's call to the leader that chooses the target of its repair.
struct RepairRequest {
  let position: Int
  let source: Int
  /// The processes of both. The call ends with either of them.
  let processes: [UInt64?]
  var target: RepairTarget
  /// The outcome of proposing the mark.
  let mark = AsyncCondition<Result<LogIndex, ReplicaError>?>(nil)
}

/// The source of a copy cannot read one of its entries.
struct SourceFailure: Error {
  let cause: StorageError
}

extension VirtualGroup {
  /// Whether a member has a reason to want a copy of the group's state.
  func needsCopy(_ position: Int) -> Bool {
    !members[position].isWhole || members[position].isAltered || behindLog.contains(members[position].id)
  }

  private var present: [VirtualMember] {
    members.indices.filter { isListed($0) && members[$0].isWhole }.map { members[$0] }
  }

  /// Whether somebody is left from whom the others can be repaired.
  var hasSource: Bool {
    present.contains { !$0.isAltered && $0.stateRecord?.needsCopy != true && !mayBeDamaged($0) }
  }

  private func mayBeDamaged(_ member: VirtualMember) -> Bool {
    packs?.mayBeDamaged(Int(member.id.rawValue) - 1) ?? false
  }

  /// Whether somebody waits for a copy, or will have to.
  var needsCopies: Bool {
    // Where every state is altered, nothing is left that could tell.
    let isRight = hasSource
    return present.contains { isRight && $0.isAltered || $0.stateRecord?.needsCopy == true }
      || members.contains { member in
        let peers = member.process?.replica.status.peers ?? []
        return peers.contains { $0.needsCopy && members[Int($0.id.rawValue) - 1].isWhole }
      }
  }

  /// Members that need a copy fetch one, which takes a while.
  mutating func askForCopies() {
    for position in members.indices
    where members[position].isWhole && isListed(position) && !members[position].awaitsCopy
      && members[position].stateRecord?.needsCopy == true
    {
      members[position].awaitsCopy = true
      simulation.add(.copy(position), after: .milliseconds(random.below(3000)))
    }
  }

  /// Calls the leader that `RepairSources` names.
  mutating func requestRepair(_ position: Int) throws {
    members[position].awaitsCopy = false
    guard let process = members[position].process, let known = process.replica.status.members,
      let sources = RepairSources(
        for: members[position].id, leader: process.replica.status.raft.leader, known: known,
        announced: reachable(from: position).compactMap { members[$0].hello?.group })
    else { return }
    let source = Int(sources.leader.node.rawValue) - 1
    guard let leader = members[source].process else { return }
    try continueRepair(
      RepairRequest(
        position: position, source: source, processes: [process.number, leader.number],
        target: RepairTarget(now: leader.time(at: simulation.now))))
  }

  /// Carries out one step of the leader's `RepairTarget`. After a failure, `askForCopies` starts again.
  mutating func continueRepair(_ request: RepairRequest) throws {
    var request = request
    let position = request.position
    members[position].awaitsCopy = false
    guard members[position].isWhole, isListed(position), reachable(from: position).contains(request.source),
      let leader = members[request.source].process,
      request.processes == [members[position].process?.number, leader.number],
      let former = members[position].stateRecord, former.needsCopy
    else { return }
    switch request.mark.withLock({ $0.take() }) {
    case .success(let index): request.target.markApplied(at: index)
    case .failure: return
    case nil: break
    }
    let now = leader.time(at: simulation.now)
    switch leader.replica.nextStep(of: &request.target, now: now) {
    case .refuse: return
    case .wait: break
    case .proposeMark:
      do {
        try leader.replica.submit(.mark, now: now) { [mark = request.mark] result in
          mark.withLock { $0 = result.map(\.index) }
        }
      } catch { return }
      simulation.schedule(leader)
    case .offerAgreed(let index):
      guard let marked = leader.replica.marked.find(index), agreed[marked.root.entry] == marked.root.digest
      else {
        throw Broken(
          "replica \(position + 1) is offered a state at entry \(index.rawValue) that no majority agreed on")
      }
      return try replaceState(for: request, former, with: marked.view, isJudged: true)
    case .offerApplied:
      guard let refresh = try snapshot(of: request.source)?.beginRefresh() else { return }
      if let error = refresh.run().values.first { throw Broken("a state cannot be copied: \(error)") }
      return try replaceState(for: request, former, with: refresh.view, isJudged: false)
    }
    members[position].awaitsCopy = true
    simulation.add(.repairStep(request), after: .milliseconds(10))
  }

  /// A member's state as it is now, in an engine of its own. It shares the member's packs, so it is valid only until the next event.
  func snapshot(of position: Int) throws(StorageError) -> StateStore? {
    let member = members[position]
    guard let image = member.state?.current() else { return nil }
    let engine = try MemoryEngine(member.statePath, opening: image)
    guard packs != nil else { return try StateStore.open(on: engine) }
    return try StateStore.open(on: PackedEngine(over: engine, on: member.disk, isWritable: false))
  }

  private mutating func replaceState(
    for request: RepairRequest, _ former: StateRecord, with view: StateView, isJudged: Bool
  ) throws {
    guard packs == nil else {
      return try replacePackedState(for: request, former, with: view, isJudged: isJudged)
    }
    let position = request.position
    let image = members[position].state?.current() ?? EngineImage()
    let base = try Self.bring(view, to: image, isTrusted: former.condition == .leftBehind)
    let copy = StateRecord(number: former.number + 1, base: base, isUnjudged: !isJudged)
    end(position, losesPower: false)
    let path = "\(Self.directory)/state-\(copy.number)"
    members[position].disk.plantState(image, in: path)
    count(members[position].isAltered ? .repair : isJudged ? .copy : .unjudgedCopy)
    if view.controls.hasZonesOrMirror { count(.copyWithControl) }
    if view.isVersioned(VersionWorkload.name) { versions?.count(.repair) }
    if view.mayHaveDeadlines(ExpiryWorkload.name) { expiry?.count(.repair) }
    if !view.controls.migrations.isEmpty { count(.copyInMigration) }
    // An entry that no digest knows stays where it is: nobody asks for it.
    let isRight = try states[base.index].map { $0 == image.content } ?? !Self.hasAlteredEntry(image)
    // The present state stays in use if the process ends before the copy has taken its place.
    members[position].alteredPaths.formIntersection([members[position].statePath])
    if !isRight { members[position].alteredPaths.insert(path) }
    try open(position, adopting: copy)
  }

  /// Makes one state equal to another as a replica does, but for the way of the entries.
  /// - Parameters:
  ///   - copy: what the copy begins with. Afterwards it has what a crash would leave.
  ///   - isTrusted: whether the entries in it are what their digests say.
  /// - Returns: the entry after which the source has its state.
  private static func bring(
    _ view: StateView, to copy: EngineImage, isTrusted: Bool
  ) throws -> EntryID {
    do {
      return try bring(view, to: StateCopy(on: try MemoryEngine("copy", opening: copy)), isTrusted: isTrusted)
    } catch let error as StorageError {
      throw Broken("a state cannot be copied: \(error)")
    }
  }

  /// - Throws: `SourceFailure`, or the error of the copy's own files.
  static func bring(_ view: StateView, to growing: StateCopy, isTrusted: Bool) throws -> EntryID {
    let base = EntryID(view.index, term: view.term)
    try growing.removeRecords()
    try growing.add(view.commonRecords(after: nil, maximumBytes: .max))
    let store = try growing.open(at: base, isTrusted: isTrusted)
    let transaction = try store.transaction()
    for keyspace in store.keyspaces {
      let all = [(lower: [UInt8](), upper: [UInt8]?.none)]
      let wanted = Set(try view.stored.digests(in: keyspace, ranges: all))
      let found = Set(try store.beginRefresh().view.stored.digests(in: keyspace, ranges: all))
      for record in found.subtracting(wanted) { try transaction.delete(key: record.key.span, in: keyspace) }
      for record in wanted.subtracting(found) {
        let value: [UInt8]?
        do { value = try view.stored.get(record.key, in: keyspace) } catch {
          throw SourceFailure(cause: error)
        }
        guard let value else { continue }
        try transaction.put(key: record.key.span, value: value.span, digest: record.digest, in: keyspace)
      }
    }
    try store.commit(transaction, appliedIndex: base.index, term: base.term)
    guard try store.finishCopy(of: view.groupRoot()) else { throw Broken("a copy differs from its source") }
    guard store.controls == view.controls else { throw Broken("a copy has other control records") }
    return base
  }

  /// Whether a state has the entry that `alterState` writes, with or without a digest record.
  private static func hasAlteredEntry(_ image: EngineImage) throws -> Bool {
    let engine = try MemoryEngine("inspected", opening: image.current())
    return try StateStore.open(on: engine).keyspaces.contains { keyspace in
      let entry: [UInt8] = withUnsafeBytes(of: keyspace.id.bigEndian) { [1] + Array($0) }
      return engine.table.value(of: entry + "altered".utf8) != nil
    }
  }

  /// Whether voters have different states and no majority says which is right.
  var isDisputed: Bool { members.contains { $0.process?.replica.status.alarm != nil } }

  /// Another program changes the state of a member that is down. All others have to be whole, so that the group can tell.
  mutating func alterState(of position: Int) throws {
    guard !needsCopies, members.allSatisfy(\.isWhole), !members[position].disk.isDead else { return }
    crash(position, losesPower: random.oneIn(2))
    guard let state = members[position].disk.image(in: members[position].statePath) else { return }
    do throws(StorageError) {
      // The disk's faults do not concern the other program.
      let store = try StateStore.open(on: MemoryEngine("altered", opening: state))
      // A drop of the scratch keyspace would remove the alteration without a repair.
      guard let keyspace = store.keyspaces.first(where: { $0.name != Self.scratch }) else { return }
      // Two that were altered alike, one after the other, would be a majority.
      let (key, value) = (Array("altered".utf8), Array("value \(random.next())".utf8))
      if random.oneIn(2) {
        // A value that no digest record knows: all roots are as before, and no client reads it.
        try store.close()
        let entry = withUnsafeBytes(of: keyspace.id.bigEndian) { [1] + Array($0) } + key
        try MemoryEngine("altered", opening: state).alter([(entry, Array(repeating: 0, count: 8) + value)])
        members[position].alteredPaths = [members[position].statePath]
        return count(.alteredRecord)
      }
      let transaction = try store.transaction()
      var hash = SHA256()
      let digest = EntryDigest.of(key: key, value: value, using: &hash)
      try transaction.put(key: key.span, value: value.span, digest: digest, in: keyspace)
      try store.commit(transaction, appliedIndex: store.appliedIndex, term: store.appliedTerm)
      try store.close()
      members[position].alteredPaths = [members[position].statePath]
      count(.alteredState)
    } catch {
      throw Broken("a state cannot be altered: \(error)")
    }
  }
}
