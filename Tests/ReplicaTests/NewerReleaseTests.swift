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
    /// Node 3 runs release 0.1.0.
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

  @Test("a feature is refused until all members support its level, and the older member is named")
  func featureLevel() throws {
    let disk = VirtualDisk(seed: 1)
    try Self.found(on: disk)
    let configuration = ReplicaConfiguration(directory: "data", on: disk)
    let process = try VirtualProcess(opening: configuration, on: VirtualClock(), number: 0, links: Sent())
    let refusals: [(Command, String)] = [
      (.featureLevel(.drop), "or remove, node 3 (node-3:1)"),
      (.dropKeyspace(.default, id: 1), "has not committed feature level 1"),
    ]
    for (command, reason) in refusals {
      let error = #expect(throws: ReplicaError.self) {
        try process.replica.submit(command, now: .zero) { _ in }
      }
      #expect(error?.detail.hasSuffix(reason) == true)
    }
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
    #expect(reason.contains("log entry 3") && reason.contains("start this replica with that release"))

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
