import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// Placed pieces, slow readers, collections and tag moves in a simulated group.
extension VirtualGroup {
  private static let tag = VersionTag("live")

  package var packCounts: [PackEvent: Int] {
    guard var counts = packs?.counts else { return [:] }
    let moves = packs?.acknowledgedMoves.withLock(\.count) ?? 0
    if moves > 0 { counts[.tagMove] = moves }
    return counts
  }

  mutating func act(onPacks action: GroupPackWorkload.Action) throws {
    switch action {
    case .beginRead: if plan(action, withinMilliseconds: 2000) { try beginRead() }
    case .endRead(let number): try endRead(number)
    case .collect: if plan(action, withinMilliseconds: 800) { try collect(on: random.below(members.count)) }
    case .moveTag: if plan(action, withinMilliseconds: 2000) { try moveTag() }
    case .damage: if !isHealed, plan(action, withinMilliseconds: 8000) { try damagePack() }
    case .putBack: try putPackBack()
    }
  }

  /// Plans the repetition of an action.
  /// - Returns: false once the clients have ended.
  private mutating func plan(_ action: GroupPackWorkload.Action, withinMilliseconds bound: Int) -> Bool {
    guard !stopsClients else { return false }
    simulation.add(.packs(action), after: .milliseconds(random.below(bound)))
    return true
  }

  // MARK: Placing

  /// Does what a leader's handler does before it submits a command. Some batches go without, as after a failure.
  mutating func place(_ command: Command, on process: VirtualProcess) -> PlacedPieces? {
    guard packs != nil, let batch = command.placeableBatch, !random.oneIn(5),
      let places = process.replica.place(batch)
    else { return nil }
    packs?.count(.placedByLeader)
    return places
  }

  /// Does what a follower's connection does before it delivers a message.
  mutating func placingPieces(of message: Message, on process: VirtualProcess) -> Message {
    guard packs != nil, case .append(let append) = message, !random.oneIn(5) else { return message }
    let placed = process.replica.placingPieces(of: append)
    if placed.entries.contains(where: { $0.encoded.places != nil }) { packs?.count(.placedByFollower) }
    return .append(placed)
  }

  // MARK: Slow readers

  private mutating func beginRead() throws {
    let position = random.below(members.count)
    let member = members[position]
    guard let replica = member.process?.replica, replica.status.withdrawal == nil,
      let number = packs?.begunReads
    else { return }
    let records = member.disk.placedRecords(in: member.statePath)
    packs?.begunReads += 1
    packs?.readers.append(
      .init(number: number, position: position, view: try replica.store.view(), records: records))
    simulation.add(.packs(.endRead(number)), after: .milliseconds(random.below(10_000)))
  }

  /// The reader reads only now. It has ended before if its member's process has.
  private mutating func endRead(_ number: Int) throws {
    guard let reader = packs?.readers.first(where: { $0.number == number }) else { return }
    packs?.readers.removeAll { $0.number == number }
    do {
      _ = try versions?.check(reader.view, using: &random)
    } catch let error as StorageError {
      return try report(error, on: reader.position, by: "a slow reader")
    }
    let member = members[reader.position]
    if !Set(member.disk.placedRecords(in: member.statePath)).isSuperset(of: reader.records) {
      packs?.count(.slowRead)
    }
  }

  // MARK: Collections

  /// Does what `CompactionWorker` does for a state in RocksDB, but rewrites packs at random.
  private mutating func collect(on position: Int) throws {
    let member = members[position]
    guard let process = member.process, process.replica.status.withdrawal == nil,
      process.replica.status.halt == nil,
      let collector = PackCollector(of: process.replica.store)
    else { return }
    let before = member.disk.packs(in: member.statePath)
    let records = member.disk.placedRecords(in: member.statePath)
    if Set(records.map(\.place)).count < records.count { packs?.count(.sharedPlace) }
    do throws(StorageError) {
      let survey = try collector.survey()
      if let damage = survey.damage { throw damage }
      let chosen = collector.rewritable(survey.packs).filter { _ in random.oneIn(3) }
      try collector.rewrite(chosen)
      if !chosen.isEmpty { packs?.count(.rewrite) }
      let names = chosen.map { PlacedRecord.name(ofPack: Int($0.number)) }
      if records.contains(where: { $0.isOld && names.contains($0.pack) }) { packs?.count(.oldRewrite) }
      try collector.removeRetired()
    } catch {
      if member.disk.isDead { return crash(position, losesPower: random.oneIn(2)) }
      guard error.code == .damaged || member.disk.failed.isEmpty && error.code != .noSpace else { return }
      return try report(error, on: position, by: "a collection")
    }
    try checkSpace(of: position, after: before)
  }

  /// After a collection, each pack is named by a record, or existed when one of the open views was opened.
  private mutating func checkSpace(of position: Int, after former: [String]) throws {
    let member = members[position]
    let kept = member.disk.packs(in: member.statePath)
    let views = member.views.packsAtOpening
    let named = Set(member.disk.placedRecords(in: member.statePath).map(\.pack))
    for pack in kept where !named.contains(pack) {
      if position == packs?.victim, packs?.returned.contains(member.statePath + "/" + pack) == true {
        continue
      }
      guard views.contains(where: { $0.contains(pack) }) else {
        throw Broken(
          "replica \(position + 1) keeps \(pack), which no record names and which is newer than its \(views.count) views"
        )
      }
      packs?.count(.heldPack)
    }
    if former.contains(where: { pack in !kept.contains(pack) && views.contains { !$0.contains(pack) } }) {
      packs?.count(.removalBesideView)
    }
  }

  // MARK: The tag

  private mutating func moveTag() throws {
    guard let leader = anyLeader(), let tag = Self.tag, let workload = packs else { return }
    let store = leader.replica.store
    guard store.featureLevel >= .channels else { return send(.featureLevel(.channels), to: leader) }
    guard
      let target = try store.storedVersions(of: VersionWorkload.name)?.state.retained.randomElement(
        using: &random)
    else { return }
    let note = VersionNote(session: SessionID(high: 4, low: random.next()), time: 0, writer: "operator")
    let move = VersionCommand(VersionWorkload.name, .move(TagChange(tag, to: .number(target), note: note)))
    let (number, acknowledged) = (workload.tagTargets.count, workload.acknowledgedMoves)
    packs?.tagTargets.append(target)
    try? leader.replica.submit(.version(move), now: leader.time(at: simulation.now)) { result in
      guard case .success(let applied) = result, case .published = applied.outcome else { return }
      acknowledged.withLock { $0.append(number) }
    }
    simulation.schedule(leader)
  }

  // MARK: The end

  /// Gives the scrub time to find the damage that no reader has met. A push has to be published too: the other clients' writes
  /// need no pack.
  mutating func awaitScrubAndPush() throws {
    guard packs != nil else { return }
    let before = versionCounts[.publish, default: 0]
    try run(for: .seconds(7)) { _ in false }
    try run(for: .seconds(60)) { $0.versionCounts[.publish, default: 0] > before }
    guard versionCounts[.publish, default: 0] > before else {
      throw Broken("a healed group publishes no push: \(summary)")
    }
  }

  /// In a healed group without clients, every member serves, reads every retained version whole, and has the tag where the last
  /// acknowledged move or a later one has put it.
  mutating func checkSettledPacks() throws {
    guard let workload = packs else { return }
    // A read of its log may have sent the victim into another repair.
    try run(for: .seconds(30)) { !$0.needsCopies }
    let lastMove = workload.acknowledgedMoves.withLock { $0.max() }
    for position in members.indices {
      guard let replica = members[position].process?.replica,
        (replica.status.withdrawal ?? replica.status.halt) == nil
      else { throw Broken("replica \(position + 1) of a healed group does not serve: \(summary)") }
      let view = try replica.store.view()
      let retained = try view.versions(of: VersionWorkload.name) ?? []
      for version in retained {
        try versions?.check(version, in: try view.pinned(to: version.number, of: VersionWorkload.name))
      }
      if let lastMove, let tag = Self.tag {
        guard let tagged = retained.version(.tag(tag)),
          workload.tagTargets[lastMove...].contains(tagged.number)
        else {
          throw Broken(
            "replica \(position + 1) has lost the move of a tag to \(workload.tagTargets[lastMove])")
        }
      }
      try collect(on: position)
    }
    packs?.count(.settled)
  }
}
