import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// What happens to a damaged server, by the name that a run prints. In 200 seeds, each of them happens.
package enum DamageEvent: String, CaseIterable, Sendable {
  case vanishedPack = "a pack that vanished"
  case returnedPack = "a pack that returned"
  case failingReads = "a time in which reads of packs failed"
  case pushDuringFault = "a version published while its predecessor could not be read"
  case rot = "a rotten bit on one member"
  case sharedRot = "a rotten bit in the same piece on all members"
  case healing = "a piece healed"
  case joinedDamaged = "a member added to a damaged server"
  case copyForNewMember = "a copy for a member that the log could not serve"
  case repair = "a damaged member repaired by a copy"
  case returnToService = "a withdrawn member back in service, because no other was whole"
  case settled = "a server that read all intact versions once the faults had stopped"
}

/// A versioned keyspace whose packs vanish, fail and rot while clients push and an operator adds members.
///
/// The oracle: bytes that are on the disk, or come back to it, stay usable. Once the faults stop, the leader reads every piece of
/// every retained version that has not rotted. After a healing, every member reads all of them.
package struct DamagedSite {
  private typealias Member = GrowingGroup.Member

  private static let name = VersionedSite.name
  private static let files = 4

  private let group: GrowingGroup
  private let size: Int
  private var random: SeededRandom
  /// The pieces of each root that a push has tried to publish.
  private var contents: [Digest: [FilePiece]] = [:]
  private var rotten: Set<[UInt8]> = []
  private var vanished: [(disk: VirtualDisk, path: String)] = []

  package var counts: [DamageEvent: Int] { group.counts }

  package init(seed: Seed) throws {
    size = [1, 2, 3, 3][Int(seed.number / 2 % 4)]
    random = SeededRandom(seed: ~seed.number)
    group = try GrowingGroup(isFormed: size > 1, seed: seed.number)
  }

  package mutating func run(steps: Int = 30) throws {
    try group.apply(.featureLevel(.versions))
    try apply(.enable(.directory, note()))
    try push()
    // Some groups are complete before the first fault.
    for _ in 0..<(random.oneIn(2) ? 2 * size : 0) { try grow() }
    for _ in 0..<steps {
      do { try step() } catch is ReplicaError {}
      try group.run(for: .milliseconds(random.below(1500)))
    }
    try endFaults()
    try settle("no member serves") { $0.leader != nil }
    try check(group.leader, except: rotten)
    try settle("some member stays damaged") { [self] group in
      for member in group.members { try heal(member) }
      return group.leader != nil
        && group.members.allSatisfy {
          $0.serves && $0.replica.status.applied == group.leader?.replica.status.applied
        }
    }
    for member in group.members { try check(member, except: []) }
    group.count(.settled)
  }

  private mutating func step() throws {
    let member = (random.oneIn(3) ? nil : group.leader) ?? group.members[random.below(group.members.count)]
    switch random.below(20) {
    case 0, 1: try takePack(of: member)
    case 2:
      member.disk.failReadsOfPacks(in: member.statePath)
      group.count(.failingReads)
    case 3, 4: try endFaults()
    case 5: try rot(on: random.oneIn(2) ? group.members : [member])
    case 6: if random.oneIn(2) { try heal(member) }
    case 7: try group.restart(member, losingPower: random.oneIn(2))
    case 8, 9: try collect(on: member)
    case 10, 11, 12: try grow()
    case 13: try revert()
    default: try push()
    }
  }

  private func settle(_ problem: String, until isDone: (GrowingGroup) throws -> Bool) throws {
    for _ in 0..<30 {
      try group.run(for: .seconds(2))
      if try isDone(group) { return }
    }
    let reasons = group.members.map {
      "\(($0.replica.status.withdrawal ?? $0.replica.status.halt)?.detail ?? "serves")"
    }
    throw Broken("the faults have stopped, and \(problem): \(reasons)")
  }

  // MARK: Clients and operators

  private mutating func note() -> VersionNote {
    VersionNote(session: SessionID(high: 1, low: random.next()), time: 0, writer: "client")
  }

  @discardableResult
  private func apply(_ action: VersionCommand.Action) throws -> StateMachine.Outcome {
    try group.apply(.version(VersionCommand(Self.name, action))).outcome
  }

  /// Replaces some files. It may be refused or interrupted at any point; the next push discards what it has left.
  private mutating func push() throws {
    if !contents.isEmpty { try apply(.discard(interrupts: true)) }
    try group.run(for: .milliseconds(100))
    let note = note()
    let identity = DraftIdentity(root: SHA256.digest(random.bytes(8)), options: [])
    let opening = DraftOpening(session: note.session, kind: .directory, writer: "client", identity: identity)
    guard case .opened(let session) = try apply(.begin(opening)), let leader = group.leader else { return }
    let store = leader.replica.store
    let head = try store.view().versions(of: Self.name)?.last.flatMap { contents[$0.root] } ?? []
    var (source, changes) = (head, [Operation]())
    for file in 0..<Self.files where head.isEmpty || file == 0 || random.oneIn(2) {
      let piece = FilePiece(ofFile: file, bytes: 4096, using: &random)
      changes.append(Operation(key: piece.key, change: .put(value: piece.value)))
      if head.isEmpty {
        source.append(piece)
      } else {
        changes.append(Operation(key: exchange(&source[file], with: piece).key, change: .delete))
      }
    }
    let operations = try EncodedOperations(changes)
    guard let keyspace = store.keyspace(named: Self.name) else { throw Broken("the keyspace is gone") }
    let isUnreadable = head.first.map { (try? store.view().get($0.key, in: keyspace)) == nil } ?? false
    // A replaced piece stays in its pack, so a push succeeds whether its fault begins before the check or after it.
    do {
      if random.oneIn(2), let versions = try store.storedVersions(of: Self.name) {
        try versions.checkReplacing(
          operations, in: keyspace, ReplacedRecords(of: operations, in: keyspace, versions.entries))
      }
    } catch { throw Broken("a push is refused: \(error)") }
    let batch = OperationBatch(
      keyspace: Self.name, kind: .directory, session: note.session, firstOrdinal: session.lastOrdinal + 1,
      fence: session.fence, operations: operations)
    guard case .advanced(let advance) = try group.apply(.draft(batch)).outcome,
      let position = try group.apply(.seal(Self.name)).view?.stored.position(of: keyspace)
    else { return }
    contents[position.root] = source
    let publication = Publication(
      note: note, fence: session.fence, lastOrdinal: advance.record.lastOrdinal, position: position)
    if case .published = try apply(.publish(publication)), isUnreadable { group.count(.pushDuringFault) }
  }

  private mutating func revert() throws {
    guard
      let target = try group.leader?.replica.store.view().versions(of: Self.name)?.randomElement(
        using: &random)
    else { return }
    try apply(.revert(to: .number(target.number), .any, note()))
  }

  private func grow() throws {
    try group.promote()
    guard group.members.count < size else { return }
    let (before, isDamaged) = (group.members.count, !rotten.isEmpty || !vanished.isEmpty)
    try group.addMember()
    if group.members.count > before, isDamaged { group.count(.joinedDamaged) }
  }

  /// Supplies only the pieces that have rotted, so that it cannot hide the loss of others.
  private func heal(_ member: Member) throws {
    let pieces = contents.values.joined().filter { rotten.contains($0.key) }
    let store = member.replica.store
    var search = DamageSearch(in: Self.name)
    while !search.isComplete {
      let values = try search.read(store.view()).compactMap { damaged in
        pieces.first { $0.key == damaged.entry.key }.map { (damaged: damaged, bytes: $0.value) }
      }
      guard !values.isEmpty, try store.heal(values) > 0 else { continue }
      try member.replica.didHeal()
      group.count(.healing)
    }
  }

  /// Does what `CompactionWorker` does for a state in RocksDB.
  private func collect(on member: Member) throws {
    guard member.serves, let collector = PackCollector(of: member.replica.store) else { return }
    let packs = collector.rewritable(try collector.survey().packs)
    do { try collector.rewrite(packs) } catch {
      guard error.isPackDamage else { throw error }
      member.replica.status.noteDamage(error)
    }
    try collector.removeRetired()
  }

  // MARK: Faults

  private mutating func takePack(of member: Member) throws {
    let (disk, directory) = (member.disk, member.statePath)
    guard let record = disk.placedRecords(in: directory).filter({ !$0.isOld }).randomElement(using: &random),
      disk.packs(in: directory).contains(record.pack)
    else { return }
    let path = directory + "/" + record.pack
    try disk.renameDurably(path, to: path + ".away")
    vanished.append((disk, path))
    group.count(.vanishedPack)
    // A running server may still have it open.
    if !random.oneIn(4) { try group.restart(member) }
  }

  private mutating func endFaults() throws {
    for member in group.members { member.disk.failReadsOfPacks(in: nil) }
    // A repair may have replaced the directory, and a number that no record names may be in use again.
    for (disk, path) in vanished.reversed()
    where !disk.contents(path + ".away").isEmpty && disk.contents(path).isEmpty {
      try disk.renameDurably(path + ".away", to: path)
      group.count(.returnedPack)
    }
    vanished = []
  }

  /// Flips a bit in one piece of the head.
  private mutating func rot(on members: [Member]) throws {
    let published = Set(contents.values.joined().map(\.key))
    let records = members[0].disk.placedRecords(in: members[0].statePath).filter {
      published.contains($0.key)
    }
    guard let key = records.randomElement(using: &random)?.key else { return }
    var count = 0
    for member in members {
      let (disk, directory) = (member.disk, member.statePath)
      guard let record = disk.placedRecords(in: directory).first(where: { $0.key == key }),
        disk.packs(in: directory).contains(record.pack)
      else { continue }
      // A start refuses a damaged piece of an entry that it has to replay.
      _ = try member.replica.store.flush()
      disk.rot(directory + "/" + record.pack, within: record.range, using: &random)
      count += 1
    }
    guard count > 0 else { return }
    rotten.insert(key)
    group.count(count > 1 && count == group.members.count ? .sharedRot : .rot)
  }

  // MARK: The oracle

  private func check(_ member: Member?, except lost: Set<[UInt8]>) throws {
    guard let view = try member?.replica.store.view(), let versions = try view.versions(of: Self.name),
      !versions.isEmpty
    else { throw Broken("no version is left") }
    for version in versions {
      guard let pinned = try view.pinned(to: version.number, of: Self.name),
        let pieces = contents[version.root],
        let keyspace = pinned.keyspace(named: Self.name)
      else { throw Broken("\(version.number) has a root that nobody has published") }
      for piece in pieces where !lost.contains(piece.key) {
        let value: [UInt8]?
        do { value = try pinned.get(piece.key, in: keyspace) } catch {
          throw Broken("\(version.number) has lost a piece whose bytes were intact: \(error)")
        }
        guard value == piece.value else { throw Broken("\(version.number) has another piece") }
      }
    }
  }
}
