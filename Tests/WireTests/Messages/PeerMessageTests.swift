import NIOCore
import StreamDiffCore
import StreamDiffWire
import Testing

/// A message between replicas of each kind, with every field set.
enum PeerSamples {
  static let directory = DirectoryID(high: 1, low: 2)
  static let entry = EntryID(LogIndex(300), term: Term(4))

  static func entries(_ sizes: [Int]) -> [LogEntry] {
    sizes.enumerated().map { position, size in
      LogEntry(
        index: entry.index + UInt64(position) + 1, term: Term(5), payload: (0..<size).map { UInt8($0 & 255) })
    }
  }

  static func append(_ entries: [LogEntry]) -> Append {
    Append(term: Term(5), previous: entry, commit: LogIndex(299), entries: entries)
  }

  static let hello: PeerHello = {
    let addresses = (1...3).map { PeerAddress(node: NodeID($0), address: "host\($0):7400") }
    let members = addresses.map { each in
      GroupMember(
        node: each.node, directory: DirectoryID(high: 5, low: each.node.rawValue), address: each.address)
    }
    return PeerHello(
      node: NodeID(2), directory: directory, process: .max,
      group: GroupMembers(group: GroupID(high: 3, low: 4), members: members), peers: addresses,
      held: Promise(term: Term(4), through: LogIndex(300)))
  }()

  static let newcomer = PeerHello(
    node: NodeID(1), directory: directory, process: 0, group: nil, peers: [], held: .none)

  static let raft: [Message] = [
    .preVote(VoteRequest(term: Term(5), lastEntry: entry)),
    .preVoteAnswer(VoteAnswer(term: Term(4), requested: Term(5), isGranted: true)),
    .vote(VoteRequest(term: .maximum, lastEntry: EntryID(.maximum, term: .maximum), isTransfer: true)),
    .voteAnswer(VoteAnswer(term: Term(5), requested: Term(5), isGranted: false)),
    .heartbeat(Heartbeat(term: Term(5), commit: .zero, round: 0)),
    .heartbeat(Heartbeat(term: Term(5), commit: LogIndex(299), round: 7)),
    .heartbeat(
      Heartbeat(
        term: Term(5), commit: .zero, round: 7, shared: LogIndex(3), isLeftBehind: true, lacking: LogIndex(9))
    ),
    .heartbeatAnswer(HeartbeatAnswer(term: Term(5), round: 7)),
    .heartbeatAnswer(HeartbeatAnswer(term: Term(5), round: 0, hasRoom: false, needsCopy: true)),
    .append(Append(term: Term(1), previous: .zero, commit: .zero)),
    .append(append(entries([0, 1, 127, 128, 70_000]))),
    .appendAnswer(AppendAnswer(term: Term(5), .accepted(through: .zero))),
    .appendAnswer(AppendAnswer(term: Term(5), .accepted(through: LogIndex(301)))),
    .appendAnswer(AppendAnswer(term: Term(5), .refused(previous: LogIndex(301), candidate: entry))),
    .timeoutNow(Term(5)), .readIndex(ReadID(.max)),
    .readIndexAnswer(ReadIndexAnswer(id: ReadID(7), entry: nil)),
    .readIndexAnswer(ReadIndexAnswer(id: ReadID(7), entry: EntryID(LogIndex(9), term: Term(5)))),
  ]

  private static let root = GroupRoot(entry: entry, digest: Samples.digest)

  static let copies: [any WireMessage] = {
    var first = CopyPart()
    first.target = RootReport(root, isUnjudged: true)
    var next = CopyPart()
    next.records = (0..<40).map { CommonRecord(key: [4, UInt8($0)], value: Array(repeating: 9, count: $0)) }
    return [CopyRequest(), CopyRequest(mark: LogIndex(300)), first, next, CopyPart()]
  }()

  private static let clocks = {
    var report = WeightReport(weight: MemberWeight(), linkLoss: 0, sinceTransfer: nil)
    (report.clock, report.receiverAhead) = (.latest, .milliseconds(1500))
    return report
  }()

  static let all: [PeerMessage] =
    [
      .root(RootReport(root)), .root(RootReport(root, isUnjudged: true)), .hello(hello, .control),
      .hello(newcomer, .bulk), .refusal(PeerRefusal(.forgetful, "verloren: größer")),
      .promise(hello.held), .promise(.none),
      .probe(1), .probeEcho(.max), .weight(clocks),
      .weight(WeightReport(weight: MemberWeight(), linkLoss: 0, sinceTransfer: nil)),
      .weight(
        WeightReport(
          weight: MemberWeight(
            zone: ZoneName("a"), value: 0, quality: LinkQuality(latency: .milliseconds(200), loss: 0.03)),
          linkLoss: 0.25, sinceTransfer: .zero, stores: StoreReach(reached: [1, .max], missed: [2]))),
    ] + raft.map { .raft($0) }
}

@Suite("Messages between the replicas of a group")
struct PeerMessageTests {
  @Test("an append is the same when an entry shares its operations with a command")
  func sharedOperations() throws {
    let value = (0..<5000).map { UInt8(truncatingIfNeeded: $0) }
    let operations = try EncodedOperations([
      Operation(key: [1], expectation: .any, change: .put(value: value))
    ])
    let command = Command.operations(OperationBatch(keyspace: .default, kind: .plain, operations: operations))
    var append = PeerSamples.append(PeerSamples.entries([3, 0, 300]))
    append.entries[1].payload = command.encode()
    let message = PeerMessage.raft(.append(append)).encode()
    append.entries[1].encoded = command.encodeSharing()
    #expect(PeerMessage.raft(.append(append)).encode() == message)
    guard case .raft(.append(let received)) = try PeerMessage(decoding: message) else {
      Issue.record("the message is no append")
      return
    }
    #expect(received == append)
    #expect(received.entries[1].encoded.operations == operations.bytes)
  }

  @Test("entries may come before the head of their append")
  func entriesFirst() throws {
    let append = PeerSamples.append(PeerSamples.entries([3, 0, 300]))
    var head = append
    head.entries = []
    var bytes = PeerMessage.raft(.append(append)).encode()
    bytes.moveReaderIndex(forwardBy: PeerMessage.raft(.append(head)).encode().readableBytes)
    PeerMessage.raft(.append(head)).encode(into: &bytes)
    #expect(try PeerMessage(decoding: bytes) == .raft(.append(append)))
  }

  @Test("the smallest entries fill a message")
  func smallEntries() throws {
    let append = PeerSamples.append(PeerSamples.entries(Array(repeating: 2, count: 200_000)))
    let message = PeerMessage.raft(.append(append))
    #expect(try PeerMessage(decoding: message.encode()) == message)
  }

  @Test(
    "the error for an invalid message says what is wrong",
    arguments: [
      ([], .unsupported, "no message of this version"),
      ([0xa2, 6, 0], .unsupported, "no message of this version"),
      ([0x0a, 0], .malformed, "hello has an unknown lane: 0"),
      ([0x0a, 2, 8, 1], .malformed, "node_id is 0; the first member is 1"),
      ([0x0a, 4, 8, 1, 0x10, 1], .malformed, "directory has 0 bytes; it must have 16"),
      ([0x0a, 6, 8, 1, 0x32, 2, 8, 0], .malformed, "node_id of a peer is 0; the first member is 1"),
      (
        [0x0a, 10, 8, 1, 0x32, 2, 8, 2, 0x32, 2, 8, 2], .malformed,
        "peers are not in ascending order, each once"
      ),
      ([0x12, 2, 8, 9], .unsupported, "refusal code 9"),
      (
        [0x1a, 10, 8, 0x81, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x40], .malformed,
        "term is 4611686018427387905"
      ),
      ([0x5a, 2, 8, 1], .malformed, "an answer to an append without a result"),
      ([0x7a, 0], .malformed, "1 entries without an append"),
      ([0x42, 0, 0x7a, 0], .malformed, "1 entries without an append"),
    ] as [([UInt8], WireError.Code, String)])
  func invalid(bytes: [UInt8], code: WireError.Code, detail: String) {
    #expect(throws: WireError(code, detail)) { try PeerMessage(decoding: ByteBuffer(bytes: bytes)) }
  }

  @Test("entries that are too large, or beyond the last index, are refused")
  func excessiveEntries() {
    let large = PeerSamples.append(PeerSamples.entries([Limits.commandBytes + 1]))
    let error = #expect(throws: WireError.self) {
      try PeerMessage(decoding: PeerMessage.raft(.append(large)).encode())
    }
    #expect(error?.code == .tooLarge)
    let end = Append(
      term: Term(5), previous: EntryID(.maximum, term: Term(1)), commit: .zero,
      entries: PeerSamples.entries([1]))
    #expect(throws: WireError(.malformed, "last entry is 4611686018427387905")) {
      try PeerMessage(decoding: PeerMessage.raft(.append(end)).encode())
    }
  }
}
