import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite("A directory keyspace has one writer at a time")
struct KeyspaceWriterTests {
  private static let one = SessionID(high: 1, low: 1)
  private static let two = SessionID(high: 2, low: 2)
  private static let site = KeyspaceName("site")!

  /// A state in which sessions write the directory keyspace `site`.
  private struct Site: ~Copyable {
    var state = SessionState()

    mutating func open(_ id: SessionID, resumes: Bool = false) throws -> StateMachine.Outcome {
      let request = WriterRequest(site, writer: id == one ? "one" : "two")
      return try state.apply(.openSession(SessionOpening(id, resumes: resumes, writes: request)))
    }

    mutating func put(_ id: SessionID, _ ordinal: UInt64, _ fence: LogIndex) throws -> StateMachine.Outcome {
      let put = Operation(key: [UInt8(ordinal)], change: .put(value: Array("\(id)".utf8)))
      return try state.apply(
        .operations(
          OperationBatch(
            keyspace: site, kind: .directory, session: id, firstOrdinal: Ordinal(ordinal), fence: fence,
            operations: try EncodedOperations([put]))))
    }

    mutating func wait(_ duration: Duration) { state.now = state.now + duration }
  }

  @Test("a second session is refused with the writer's name until the first has ended its turn")
  func turns() throws {
    var site = Site()
    let first = try #require(try site.open(Self.one).opened).fence
    #expect(try site.open(Self.two).refusal == .busy(Self.site, writer: "one"))
    #expect(try site.put(Self.one, 1, first).advance?.operations == 1)
    _ = try site.state.apply(.leave(WriterLeave(Self.site, session: Self.one, fence: first)))
    let second = try #require(try site.open(Self.two).opened).fence
    // What the first still had under way comes to nothing.
    #expect(try site.put(Self.one, 2, first).refusal == .revoked)
    #expect(try site.put(Self.two, 1, second).advance?.operations == 1)
    #expect(try site.open(Self.one, resumes: true).refusal == .busy(Self.site, writer: "two"))
  }

  @Test(
    "a writer that reconnects keeps its turn, and a late leave of the first connection changes nothing"
  )
  func reconnection() throws {
    var site = Site()
    let first = try #require(try site.open(Self.one).opened).fence
    site.wait(KeyspaceWriter.timeout * 2)
    let second = try #require(try site.open(Self.one, resumes: true).opened).fence
    _ = try site.state.apply(.leave(WriterLeave(Self.site, session: Self.one, fence: first)))
    #expect(try site.put(Self.one, 1, first).refusal == .superseded)
    #expect(try site.put(Self.one, 1, second).advance?.operations == 1)
    #expect(try site.open(Self.two).refusal == .busy(Self.site, writer: "one"))
  }

  @Test("a silent writer loses its turn after the time-out, and not before; any batch restarts it")
  func silence() throws {
    var site = Site()
    let first = try #require(try site.open(Self.one).opened).fence
    site.wait(KeyspaceWriter.timeout - .milliseconds(1))
    #expect(try site.open(Self.two).refusal == .busy(Self.site, writer: "one"))
    let nothing = OperationBatch(
      keyspace: Self.site, kind: .directory, session: Self.one, fence: first, operations: .none)
    #expect(try site.state.apply(.operations(nothing)).advance?.operations == 0)
    site.wait(KeyspaceWriter.timeout - .milliseconds(1))
    #expect(try site.open(Self.two).refusal == .busy(Self.site, writer: "one"))
    site.wait(.milliseconds(1))
    #expect(try site.open(Self.two).opened != nil)
    #expect(try site.put(Self.one, 1, first).refusal == .revoked)
  }

  @Test("a session that writes another keyspace, has expired or was removed excludes no other")
  func free() throws {
    var site = Site()
    _ = try site.open(Self.one)
    let other = WriterRequest(KeyspaceName("other")!, writer: "one")
    _ = try site.state.apply(.openSession(SessionOpening(Self.one, resumes: true, writes: other)))
    #expect(try site.open(Self.two).opened != nil)
    let policy = SessionExpiryPolicy(lifetime: .milliseconds(200), remembered: .zero)
    site.wait(.seconds(1))
    _ = try site.state.expire(policy)
    #expect(
      try site.open(Self.one, resumes: true).opened != nil
        || site.open(SessionID(high: 3, low: 3)).opened != nil)
  }

  @Test("a client's name is truncated and made printable")
  func names() {
    #expect(WriterRequest(Self.site, writer: "a\u{1b}[2Jé").writer == "a?[2J??")
    #expect(WriterRequest(Self.site, writer: String(repeating: "x", count: 500)).writer.count == 128)
  }
}

extension StateMachine.Outcome {
  fileprivate var opened: SessionRecord? { if case .opened(let record) = self { record } else { nil } }
}
