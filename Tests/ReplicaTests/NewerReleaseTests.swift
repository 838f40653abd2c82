import Simulator
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import Synchronization
import Testing

@Suite("A log that a newer release has written")
struct NewerReleaseTests {
  /// Keeps what a replica says to the others.
  private final class Sent: PeerLinks {
    let messages = Mutex<[Envelope]>([])
    func send(_ messages: [Envelope]) { self.messages.withLock { $0 += messages } }
    func speak(for replica: HeartbeatRepeater?) {}
    func tell(_ report: RootReport, to member: NodeID) {}
    func follow(_ group: GroupMembers) {}
    var missing: [NodeID] { [] }
    var newestKind: UInt8 { Command.newestKind }
    /// Node 3 is not known to support any feature level.
    func newestKind(of member: NodeID) -> UInt8 { member == NodeID(3) ? 11 : Command.newestKind }
  }

  /// Makes the data directory of the first of three members.
  private static func found(on disk: VirtualDisk) throws {
    let directory = try DataDirectory("data", fileSystem: disk)
    let members = GroupMembers(
      group: GroupID(high: 1, low: 1),
      members: (1...3).map { number in
        GroupMember(
          node: NodeID(number), directory: DirectoryID(high: 2, low: number), address: "node-\(number):1")
      })
    _ = try directory.id(disk) { members.members[0].directory }
    try GroupFounding.write(members, to: directory, disk, segmentBytes: 1 << 20)
  }

  @Test(
    "a level above the baseline is refused until all members support it, and the others are named",
    arguments: [Command.featureLevel(.drop), .dropKeyspace(.default, id: 1)], [FeatureLevel.base, .baseline])
  func featureLevel(command: Command, baseline: FeatureLevel) throws {
    let disk = VirtualDisk(seed: 1)
    try Self.found(on: disk)
    var configuration = ReplicaConfiguration(directory: "data", on: disk)
    configuration.baselineLevel = baseline
    let process = try VirtualProcess(opening: configuration, on: VirtualClock(), number: 0, links: Sent())
    let error = #expect(throws: ReplicaError.self) {
      try process.replica.submit(command, now: .zero) { _ in }
    }
    if baseline == .base {
      #expect(error?.detail.hasSuffix("or remove, member 3 (node-3:1)") == true)
    } else {
      #expect(error == process.replica.status.noLeader)
    }
  }

  @Test("a follower logs no level before it has raised its directory, and reports no room until then")
  func levelBeforeRaise() throws {
    let (disk, clock, links) = (VirtualDisk(seed: 1), VirtualClock(), Sent())
    try Self.found(on: disk)
    var configuration = ReplicaConfiguration(directory: "data", on: disk)
    configuration.nodeID = NodeID(1)
    // The first start notes the members, which would meet the fault before the raise does.
    try VirtualProcess(opening: configuration, on: clock, number: 0, links: Sent()).kill()
    disk.kill()
    FormerDirectory(format: 2).plant(on: disk)
    disk.fail(.change(.replacedFileCreate), with: .noSpace)
    let process = try VirtualProcess(opening: configuration, on: clock, number: 1, links: links)
    var simulation = Simulation<Void>(seed: 1)
    simulation.start(process)

    let commands: [Command] = [.createKeyspace(.default, .plain), .featureLevel(.baseline), .noop]
    let entries = commands.enumerated().map { offset, command in
      LogEntry(index: LogIndex(UInt64(offset) + 2), term: Term(2), payload: command.encode())
    }
    let previous = EntryID(LogIndex(1), term: Term(1))
    let append = Append(term: Term(2), previous: previous, commit: LogIndex(1), entries: entries)
    let heartbeat = Heartbeat(term: Term(2), commit: LogIndex(1), round: 1, shared: .zero)
    /// - Returns: whether the follower reports room.
    func lead(times: Int) -> Bool? {
      for _ in 0..<times {
        process.replica.receive(.append(append), from: NodeID(2))
        process.replica.receive(.heartbeat(heartbeat), from: NodeID(2))
        simulation.schedule(process)
        simulation.add((), after: .milliseconds(100))
        let end = simulation.now + .milliseconds(100)
        while simulation.next(until: end) != nil {}
      }
      let reports: [Bool] = links.messages.withLock { $0 }.compactMap { envelope in
        guard case .heartbeatAnswer(let answer) = envelope.message else { return nil }
        return answer.hasRoom
      }
      return reports.last
    }
    #expect(lead(times: 2) == false)
    #expect(process.replica.status.raft.lastIndex == LogIndex(2))
    #expect(FormerDirectory.files(on: disk) == FormerDirectory(format: 2).files)
    #expect(lead(times: 12) == true)
    #expect(process.replica.status.raft.lastIndex == LogIndex(4))
    #expect(FormerDirectory.files(on: disk) == FormerDirectory.raised(mode: "group"))
  }

  @Test("an entry of an unknown kind is logged and acknowledged, and nothing after it is applied")
  func unknownKind() throws {
    let (disk, clock) = (VirtualDisk(seed: 1), VirtualClock())
    try Self.found(on: disk)
    disk.run(on: clock)
    let links = Sent()
    var configuration = ReplicaConfiguration(directory: "data", on: disk)
    configuration.nodeID = NodeID(1)
    let process = try VirtualProcess(opening: configuration, on: clock, number: 0, links: links)
    var simulation = Simulation<Void>(seed: 1)
    simulation.start(process)

    let known = Command.createKeyspace(try #require(KeyspaceName("one")), .plain).encode()
    let late = Command.createKeyspace(try #require(KeyspaceName("two")), .plain).encode()
    let payloads = [known, [2, Command.newestKind + 1], late]
    let entries = payloads.enumerated().map { offset, payload in
      LogEntry(index: LogIndex(UInt64(offset) + 2), term: Term(2), payload: payload)
    }
    let previous = EntryID(LogIndex(1), term: Term(1))
    func lead(_ message: Message) {
      process.replica.receive(message, from: NodeID(2))
      simulation.schedule(process)
      while simulation.next(until: simulation.now + .milliseconds(50)) != nil {}
    }
    lead(.append(Append(term: Term(2), previous: previous, commit: LogIndex(1), entries: entries)))
    lead(.heartbeat(Heartbeat(term: Term(2), commit: LogIndex(4), round: 1, shared: .zero)))
    #expect(process.replica.status.applied == LogIndex(2))
    let reason = try #require(process.replica.readOnly).detail
    #expect(reason.contains("log entry 3") && reason.contains("start this server with that release"))

    let last = EntryID(LogIndex(4), term: Term(2))
    let more = LogEntry(index: LogIndex(5), term: Term(2), payload: late)
    lead(.append(Append(term: Term(2), previous: last, commit: LogIndex(4), entries: [more])))
    let acknowledged = links.messages.withLock { messages in
      messages.contains {
        $0.message == .appendAnswer(AppendAnswer(term: Term(2), .accepted(through: LogIndex(5))))
      }
    }
    #expect(acknowledged)
    #expect(process.replica.status.applied == LogIndex(2))
  }
}
