import NIOCore
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport
import StreamDiffWire
import Testing
@testable import FilesSupport

@Suite("Connections between the replicas of a group")
struct PeerNetworkTests {
  private static func request(_ term: Int) -> Message {
    .preVote(VoteRequest(term: Term(UInt64(term)), lastEntry: .zero))
  }

  private static func append(after previous: Int = 0, _ sizes: [Int]) -> Message {
    let previous = EntryID(LogIndex(UInt64(previous)), term: Term(1))
    let entries = sizes.enumerated().map { position, size in
      LogEntry(
        index: previous.index + UInt64(position) + 1, term: Term(1),
        payload: Array(repeating: UInt8(position), count: size))
    }
    return .append(Append(term: Term(1), previous: previous, commit: .zero, entries: entries))
  }

  private static let heartbeat = Message.heartbeat(Heartbeat(term: Term(1), commit: .zero, round: 1))
  private static let answer = Message.heartbeatAnswer(HeartbeatAnswer(term: Term(1), round: 1))

  @Test("three replicas meet, and each hears what the others have promised")
  func meeting() async throws {
    let peers = [try await PeerFixture.start(1), try await .start(2), try await .start(3)]
    try await withPeers(peers) {
      try await untilConnected(peers)
      try await eventually("all promises have come") {
        peers.allSatisfy { one in
          let others = Set(peers.map(\.node.rawValue)).subtracting([one.node.rawValue])
          return Set(one.events.value.promises.map(\.term.rawValue)) == others
        }
      }
    }
  }

  @Test("messages of a lane arrive in order")
  func order() async throws {
    let peers = [try await PeerFixture.start(1), try await .start(2)]
    try await withPeers(peers) {
      try await untilConnected(peers)
      let control = (1...500).map(Self.request)
      let bulk = (1...500).map { Self.append(after: $0, [$0, 2 * $0]) }
      for (request, append) in zip(control, bulk) { peers[0].send([request, append], to: peers[1]) }
      try await eventually("all have arrived") { peers[1].messages.count == 1000 }
      #expect(peers[1].messages.filter { !$0.isBulk } == control)
      #expect(peers[1].messages.filter(\.isBulk) == bulk)
      try await eventually("the entries count as delivered") { peers[0].events.value.delivered == 500 }
    }
  }

  @Test("who is refused is told why, and tries again after ever longer waits")
  func refusal() async throws {
    let refusal = PeerRefusal(.foreign, "another group")
    let judge = try await PeerFixture.start(1) { _ throws(PeerRefusal) in throw refusal }
    let stranger = try await PeerFixture.start(2)
    let start = ContinuousClock.now
    try await withPeers([judge, stranger]) {
      try await eventually("it was refused six times") { stranger.events.value.refusals.count >= 6 }
      // Each lane waits 100, 200 and 400 ms, or half as long.
      #expect(ContinuousClock.now - start >= .milliseconds(150))
      #expect(Set(stranger.events.value.refusals) == [refusal])
      stranger.send([Self.heartbeat], to: judge)
      try await eventually("the reason is shown") {
        judge.network.status.allSatisfy { $0.connectedSince == nil && $0.failure == "another group" }
      }
      #expect(judge.messages.isEmpty)
    }
  }

  @Test("both are told when each refuses the other")
  func mutualRefusal() async throws {
    let peers = [
      try await PeerFixture.start(1) { _ throws(PeerRefusal) in throw PeerRefusal(.foreign, "says 1") },
      try await PeerFixture.start(2) { _ throws(PeerRefusal) in throw PeerRefusal(.forgetful, "says 2") },
    ]
    try await withPeers(peers) {
      try await eventually("both are told") {
        peers[0].events.value.refusals.contains(PeerRefusal(.forgetful, "says 2"))
          && peers[1].events.value.refusals.contains(PeerRefusal(.foreign, "says 1"))
      }
    }
  }

  @Test("only requests of a replica that is no member are delivered")
  func stranger() async throws {
    let peers = [try await PeerFixture.start(1) { _ in false }, try await .start(2)]
    try await withPeers(peers) {
      try await untilConnected(peers)
      peers[1].send([Self.answer, Self.request(1), Self.answer, Self.request(2)], to: peers[0])
      try await eventually("the last request has arrived") { peers[0].messages.last == Self.request(2) }
      #expect(peers[0].messages == [Self.request(1), Self.request(2)])
      #expect(peers[0].events.value.promises.isEmpty)
    }
  }

  @Test("what is sent to a replica that is away is dropped, and later messages arrive when it is back")
  func away() async throws {
    let (first, second) = (try await PeerFixture.start(1), try await PeerFixture.start(2))
    try await withPeers([first, second]) {
      try await untilConnected([first, second])
      await second.stop()
      try await eventually("the connections have ended") {
        first.network.status.allSatisfy { $0.connectedSince == nil }
      }
      first.send([Self.request(1)], to: second)
      let restarted = try await PeerFixture.start(2, process: 2)
      try await withPeers([restarted]) {
        restarted.network.setPeers([first.address])
        try await untilConnected([first, restarted])
        first.send([Self.request(2)], to: restarted)
        try await eventually("the later message has arrived") { !restarted.messages.isEmpty }
        #expect(restarted.messages == [Self.request(2)])
      }
    }
  }

  @Test("heartbeats pass entries that the receiver has no room for")
  func heartbeatsPassEntries() async throws {
    let peers = [try await PeerFixture.start(1), try await .start(2)]
    try await withPeers(peers) {
      try await untilConnected(peers)
      peers[1].isFull.change { $0 = true }
      let append = Self.append([2 << 20, 2 << 20 - 64 << 10])
      // More than the connection, the windows and the queue hold: some are dropped.
      for _ in 0..<16 { peers[0].send([append], to: peers[1]) }
      for _ in 0..<3 {
        let count = peers[1].messages.count { $0 == Self.heartbeat }
        peers[0].send([Self.heartbeat], to: peers[1])
        try await eventually("the heartbeat has arrived", within: .seconds(10)) {
          peers[1].messages.count { $0 == Self.heartbeat } > count
        }
      }
      #expect(peers[1].messages.count(where: \.isBulk) <= 1)
      peers[1].isFull.change { $0 = false }
      try await eventually("entries go on") { peers[1].messages.count(where: \.isBulk) >= 2 }
      #expect(peers[1].messages.count(where: \.isBulk) < 16)
      #expect(peers[1].messages.allSatisfy { $0 == append || $0 == Self.heartbeat })
    }
  }

  @Test("a new connection of the same process replaces an older one")
  func replacement() async throws {
    let peer = try await PeerFixture.start(1)
    let caller = try await PeerFixture.start(2)
    try await withPeers([peer]) {
      // The server's end of a connection whose client is gone may live on for a while.
      let client = try await RPCClient.connect(host: "127.0.0.1", port: peer.port)
      var streams: [ClientStream] = []
      for _ in 0..<2 {
        let stream = try await client.open("/streamdiff.v1.Peer/Exchange")
        try await stream.send(PeerMessage.hello(caller.hello, .control).encode())
        let greeting = try await stream.next()
        expect(greeting, is: PeerMessage.hello(peer.hello, .control).encode())
        streams.append(stream)
        try await Self.untilHeard(peer, on: stream, caller)
      }
      // The first one has ended with OK; what came before may still be there.
      while try await streams[0].next() != nil {}
      try await Self.untilHeard(peer, on: streams[1], caller)
      await client.close(cancelling: streams)
    }
    await caller.stop()
  }

  /// Waits until a message to `caller` arrives on `stream`.
  private static func untilHeard(
    _ peer: PeerFixture, on stream: ClientStream, _ caller: PeerFixture
  ) async throws {
    let sender = Task {
      while !Task.isCancelled {
        peer.send([heartbeat], to: caller)
        try await Task.sleep(for: .milliseconds(5))
      }
    }
    defer { sender.cancel() }
    let message = try await stream.next()
    expect(message, is: PeerMessage.raft(heartbeat).encode())
  }

  @Test("clients that take all connections keep no replica out")
  func reservedConnections() async throws {
    var limits = RPCLimits()
    limits.connections = 1
    limits.idleGrace = .hours(1)
    let peers = [try await PeerFixture.start(1, limits: limits), try await .start(2)]
    let client = try await RPCClient.connect(host: "127.0.0.1", port: peers[0].port)
    await expectStatus(.unimplemented) { try await client.unary("/test.Test/None", ByteBuffer()) }
    try await withPeers(peers) {
      try await untilConnected(peers)
      let second = try await RPCClient.connect(host: "127.0.0.1", port: peers[0].port)
      await expectStatus(.unavailable) { try await second.unary("/test.Test/None", ByteBuffer()) }
      await second.close()
      await client.close()
    }
  }

  @Test("a copy of a replica is refused while the original answers, and the original goes on")
  func copy() async throws {
    let peers = [try await PeerFixture.start(1), try await .start(2)]
    try await withPeers(peers) {
      try await untilConnected(peers)
      // The copies of both: the second connects at once, the first when nobody has come to it.
      for original in peers {
        let copy = try await PeerFixture.start(original.node.rawValue, process: 2)
        try await withPeers([copy]) {
          copy.network.setPeers(peers.map(\.address))
          try await eventually("the copy is refused") {
            copy.events.value.refusals.contains { $0.code == .copied }
          }
        }
      }
      let stranger = try await PeerFixture.start(2, directory: 7, process: 3)
      try await withPeers([stranger]) {
        stranger.network.setPeers(peers.map(\.address))
        try await eventually("another replica with the same node id is refused") {
          stranger.events.value.refusals.contains { $0.code == .foreign }
        }
      }
      #expect(peers.allSatisfy { $0.events.value.refusals.isEmpty })
      try await untilConnected(peers)
    }
  }
}

extension RPCClient {
  fileprivate func close(cancelling streams: [ClientStream]) async {
    for stream in streams { stream.cancel() }
    await close()
  }
}
