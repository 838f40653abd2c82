import Simulator
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import Testing

@Suite("A group whose majority is lost")
struct LostGroupTests {
  private static let lost = GroupMembers(
    group: GroupID(high: 1, low: 1),
    members: (1...3).map { number in
      GroupMember(
        node: NodeID(number), directory: DirectoryID(high: 2, low: number), address: "node-\(number):1")
    })
  private static let new = GroupID(high: 1, low: 2)

  /// The directory of member 2, with entries that nobody has committed.
  private static func survivor(on disk: VirtualDisk) throws -> DataDirectory {
    let directory = try DataDirectory("data", fileSystem: disk)
    _ = try directory.id(disk) { lost.members[1].directory }
    try GroupFounding.write(lost, to: directory, disk, segmentBytes: 1 << 20)
    try directory.join(lost, disk)
    let log = try WriteAheadLog(
      opening: directory.logPath, fileSystem: disk, segmentBytes: 1 << 20, preparesSpares: false)
    try log.save(HardState(term: Term(5), vote: NodeID(1), commit: LogIndex(1)))
    try log.append([LogEntry(index: LogIndex(2), term: Term(4), payload: Command.mark.encode())])
    try log.sync()
    log.close()
    return directory
  }

  private static func leave(_ group: GroupID, _ directory: DataDirectory, _ disk: VirtualDisk) throws
    -> GroupMembers?
  {
    try LostGroup.leave(group, directory, ReplicaConfiguration(directory: "data", on: disk)) { new }
  }

  @Test("a survivor becomes a group of one that has committed its whole log, once")
  func leaves() throws {
    let disk = VirtualDisk(seed: 1)
    let directory = try Self.survivor(on: disk)
    let error = #expect(throws: StorageError.self) {
      try Self.leave(GroupID(high: 9, low: 9), directory, disk)
    }
    #expect(error?.code == .foreign && error?.detail.contains("\(Self.lost.group)") == true)
    let group = try #require(try Self.leave(Self.lost.group, directory, disk))
    #expect(group == GroupMembers(group: Self.new, version: 1, members: [Self.lost.members[1]]))
    #expect(try directory.notedMembers(disk) == group)
    #expect(try Self.leave(Self.lost.group, directory, disk) == nil, "it has left that group")
    let log = try WriteAheadLog(
      opening: directory.logPath, fileSystem: disk, segmentBytes: 1 << 20, preparesSpares: false)
    #expect(log.hardState.commit == LogIndex(3) && log.lastIndex == LogIndex(3) && log.lastTerm == Term(6))
    log.close()
  }

  /// What the directory of a withdrawn member shows.
  enum Evidence: CaseIterable {
    case noVerdict, equalRoot, otherRoot, otherRootAndRot, laterWrite, laterWriteAndRot
    case notedUnreadable, notedDivergence, leftBehind

    var isAccepted: Bool { [.noVerdict, .equalRoot, .laterWriteAndRot, .notedUnreadable].contains(self) }
  }

  private static func put(_ key: String) throws -> Command {
    let operation = Operation(key: Array(key.utf8), change: .put(value: [1]))
    return .operations(
      OperationBatch(keyspace: .default, kind: .plain, operations: try EncodedOperations([operation])))
  }

  /// Logs and applies entries after the survivor's mark, and withdraws as release 0.5.0 does.
  private static func withdraw(_ directory: DataDirectory, on disk: VirtualDisk, _ evidence: Evidence) throws
  {
    let log = try WriteAheadLog(
      opening: directory.logPath, fileSystem: disk, segmentBytes: 1 << 20, preparesSpares: false)
    defer { log.close() }
    try disk.createDirectory("data/state")
    let store = try StateStore.open(on: disk.engine("data/state"))
    func apply(_ command: Command, term: Term = Term(4)) throws {
      let index = store.appliedIndex + 1
      if index > log.lastIndex {
        try log.append([LogEntry(index: index, term: term, payload: command.encode())])
      }
      var machine = StateMachine()
      var transaction = try store.transaction()
      _ = try machine.apply(command, at: index, to: &transaction)
      try store.commit(transaction, appliedIndex: index, term: term)
    }
    try apply(.members(lost), term: Term(1))
    for command in [.mark, try put("first"), .mark] { try apply(command) }
    let root = try store.refreshedView().groupRoot()
    let other = GroupRoot(entry: root.entry, digest: SHA256.digest([1]))
    if evidence != .noVerdict {
      try apply(.verdict([.otherRoot, .otherRootAndRot].contains(evidence) ? other : root))
    }
    if ![.equalRoot, .otherRoot, .otherRootAndRot].contains(evidence) { try apply(put("later")) }
    try store.close()
    try log.sync()
    try log.begin(with: StateRecord(condition: evidence == .leftBehind ? .leftBehind : .damaged))
    if [.otherRootAndRot, .laterWriteAndRot, .notedDivergence].contains(evidence) {
      try disk.engine("data/state").alter([([1, 0, 0, 0, 1] + "first".utf8, Array(repeating: 7, count: 20))])
    }
    if evidence == .notedUnreadable { disk.plant("data/withdrawn", Array("state 0 unreadable\n".utf8)) }
    if evidence == .notedDivergence { disk.plant("data/withdrawn", Array("state 0 diverged\n".utf8)) }
  }

  @Test(
    "a withdrawn survivor goes on alone only if it has just lost some bytes", arguments: Evidence.allCases)
  func withdrawn(evidence: Evidence) throws {
    let disk = VirtualDisk(seed: 1)
    do {
      let directory = try Self.survivor(on: disk)
      try Self.withdraw(directory, on: disk, evidence)
      guard evidence.isAccepted else {
        let error = #expect(throws: StorageError.self) { try Self.leave(Self.lost.group, directory, disk) }
        #expect(error?.code == .foreign && error?.detail.contains("choose another survivor") == true)
        #expect(try directory.notedMembers(disk) == Self.lost)
        return
      }
      #expect(try Self.leave(Self.lost.group, directory, disk)?.group == Self.new)
    }
    disk.kill()
    let server = try SteppedServer(ReplicaConfiguration(directory: "data", on: disk))
    #expect(server.replica.status.withdrawal == nil)
    try server.apply(Self.put("alone"))
    #expect((server.replica.status.alarm?.contains("first") == true) == (evidence == .laterWriteAndRot))
  }

  @Test("a directory that others count on, and that has nothing yet, cannot go on alone")
  func empty() throws {
    let disk = VirtualDisk(seed: 1)
    let directory = try DataDirectory("data", fileSystem: disk)
    _ = try directory.id(disk) { Self.lost.members[1].directory }
    try directory.join(Self.lost, disk)
    let error = #expect(throws: StorageError.self) { try Self.leave(Self.lost.group, directory, disk) }
    #expect(error?.code == .foreign)
  }
}
