import NIOCore
import StreamDiffCore
import StreamDiffReplica
import StreamDiffService
import StreamDiffStorage
import StreamDiffTransport
import StreamDiffWire
import Synchronization
import Testing
@testable import FilesSupport

/// The end of a member that sends.
private struct SendingEnd: SyncTransport {
  let stream: ServerStream

  func send(_ message: SyncMessage) async throws {
    guard case .hello(var hello) = message else { return try await stream.send(message.encode()) }
    hello.takesPaths = true
    try await stream.send(SyncMessage.hello(hello).encode())
  }

  func receive() async throws -> SyncMessage? {
    try await stream.next().map { try SyncMessage(decoding: $0) }
  }
  func finish() async throws -> Bool { false }
  var endsByReturning: Bool { true }
  var link: ConnectionLink? { stream.link }
}

/// Copies of a group's state from members that are not what they should be.
@Suite struct CopyAttemptTests {
  private static let pool = ReadPool(threads: 2, queued: 64)
  private let directory = ReplicaDirectory()

  /// The state after entry 90, with up-to-date trees.
  private func state(_ name: String, _ entries: [[UInt8]: [UInt8]]) throws -> (StateStore, StateView) {
    let store = try StateStore.open(directory.path + "/" + name)
    let transaction = try store.transaction()
    let keyspace = try transaction.createKeyspace(.default, kind: .plain)
    var hash = SHA256()
    for (key, value) in entries {
      let digest = EntryDigest.of(key: key, value: value, using: &hash)
      try transaction.put(key: key.span, value: value.span, digest: digest, in: keyspace)
    }
    try store.commit(transaction, appliedIndex: LogIndex(90), term: Term(2))
    return (store, try store.refreshedView())
  }

  /// Tells what a copy of `view` has to become, and its common records.
  private static func describing(_ view: StateView) -> RPCHandler {
    .stream { stream in
      _ = try await stream.next()
      var part = CopyPart()
      part.target = RootReport(try view.groupRoot())
      part.records = try view.commonRecords(after: nil, maximumBytes: .max)
      try await stream.send(part.encode())
    }
  }

  private static func sending(_ view: StateView) -> RPCHandler {
    .stream { stream in
      guard let bytes = try await stream.next(), case .hello(let hello) = try SyncMessage(decoding: bytes)
      else {
        throw GRPCStatus(.invalidArgument, "no hello")
      }
      let source = try ReplicaContent(view, keyspace: hello.keyspace)
      var options = SenderOptions(
        keyspace: hello.keyspace, kind: source.keyspace?.kind, session: .random())
      (options.rules.deletions, options.rules.order) = (.allowed, .byKey)
      _ = try await SyncSession.runSender(
        source: source, over: SendingEnd(stream: stream), options: options, pool: pool, opening: .hello(hello)
      )
    }
  }

  private static func member(_ node: UInt64, _ server: RPCServer) -> GroupMember {
    GroupMember(
      node: NodeID(node), directory: DirectoryID(high: 1, low: node), address: "127.0.0.1:\(server.port)")
  }

  private func attempt(
    _ former: StateStore, checkSpace: @escaping @Sendable () throws -> Void = {}
  ) -> CopyAttempt {
    CopyAttempt(
      path: directory.path + "/copy", former: former, preparation: .reuse, pool: Self.pool,
      checkSpace: checkSpace, begins: { #expect($0 == LogIndex(90)) })
  }

  private func rootOfCopy() throws -> GroupRoot {
    try StateStore.open(directory.path + "/copy").refreshedView().groupRoot()
  }

  private static let path = "/streamdiff.v1.StreamDiff/Sync"
  private static let copyPath = "/streamdiff.v1.Peer/Copy"

  @Test("whatever a member sends instead of the state, the copy becomes what the leader has")
  func otherSources() async throws {
    var maker = EntryMaker(seed: 1)
    let old = maker.entries(3000, valueBytes: 10...100)
    var (new, foreign) = (old, old)
    maker.change(&new, 50)
    maker.change(&foreign, 50)
    let (former, formerView) = try state("former", old)
    let (_, leaderView) = try state("leader", new)
    let (_, foreignView) = try state("foreign", foreign)
    let root = try leaderView.groupRoot()
    let members: [(String, RPCHandler)] = [
      ("another state", Self.sending(foreignView)),
      ("no state of that mark", .stream { _ in throw GRPCStatus(.failedPrecondition, "it is gone") }),
      ("the end", .stream { stream in _ = try await stream.next() }),
      (
        "bytes that are no message",
        .stream { stream in
          _ = try await stream.next()
          try await stream.send(pattern(5000))
        }
      ),
      (
        "a frontier that no tree has",
        .stream { stream in
          guard let bytes = try await stream.next(), case .hello(var hello) = try SyncMessage(decoding: bytes)
          else { return }
          (hello.role, hello.root) = (.sender, SHA256.digest([1]))
          try await stream.send(SyncMessage.hello(hello).encode())
          // What a receiver answers with, and never gets.
          while let answer = try await stream.next() { try await stream.send(answer) }
        }
      ),
    ]
    try await withRPC([Self.copyPath: Self.describing(leaderView), Self.path: Self.sending(leaderView)]) {
      leader, _ in
      for (name, handler) in members {
        try await withRPC([Self.path: handler]) { other, _ in
          let copy = try await attempt(former).run(
            leader: Self.member(1, leader), others: [Self.member(2, other)],
            dialer: Dialer(allowsCleartext: false))
          #expect(copy.target.root == root && !copy.target.isUnjudged, "\(name)")
          #expect(try rootOfCopy() == root, "\(name)")
          try StateStore.remove(directory.path + "/copy")
        }
      }
    }
    #expect(try former.view().index == formerView.index)
    #expect(try former.beginRefresh().view.keyspaces == formerView.keyspaces)
  }

  @Test("a leader that sends another state than it says is not followed; the next attempt goes on")
  func wrongLeader() async throws {
    var maker = EntryMaker(seed: 2)
    let old = maker.entries(3000, valueBytes: 10...100)
    var (new, foreign) = (old, old)
    maker.change(&new, 100)
    foreign = new
    maker.change(&foreign, 3)
    let (former, _) = try state("former", old)
    let (_, view) = try state("leader", new)
    let (_, foreignView) = try state("foreign", foreign)
    try await withRPC([Self.copyPath: Self.describing(view), Self.path: Self.sending(foreignView)]) {
      leader, _ in
      await #expect {
        _ = try await attempt(former).run(
          leader: Self.member(1, leader), others: [], dialer: Dialer(allowsCleartext: false))
      } throws: {
        ($0 as? ClientFailure)?.kind == .verification
      }
    }
    try await withRPC([Self.copyPath: Self.describing(view), Self.path: Self.sending(view)]) { leader, _ in
      let copy = try await attempt(former).run(
        leader: Self.member(1, leader), others: [], dialer: Dialer(allowsCleartext: false))
      #expect(try rootOfCopy() == view.groupRoot())
      #expect((1...10).contains(copy.changes), "what has arrived stays")
    }
  }

  @Test("without space a copy stops, and goes on when there is some")
  func fullDisk() async throws {
    var maker = EntryMaker(seed: 3)
    let (former, _) = try state("former", [:])
    let (_, view) = try state("leader", maker.entries(20_000, valueBytes: 100...300))
    try await withRPC([Self.copyPath: Self.describing(view), Self.path: Self.sending(view)]) { leader, _ in
      let looks = Mutex(0)
      let full = ReplicaError(.readOnly, "read-only: by a test")
      await #expect(throws: full) {
        _ = try await attempt(former) {
          if looks.withLock({ looks in
            looks += 1
            return looks > 8
          }) {
            throw full
          }
        }.run(leader: Self.member(1, leader), others: [], dialer: Dialer(allowsCleartext: false))
      }
      let copy = try await attempt(former).run(
        leader: Self.member(1, leader), others: [], dialer: Dialer(allowsCleartext: false))
      #expect(try rootOfCopy() == view.groupRoot())
      #expect((1..<20_000).contains(copy.changes), "\(copy.changes)")
    }
  }
}
