import StreamDiffCore
import Synchronization
import Testing
@testable import FilesSupport
import StreamDiffSession

/// What a receiver's handshake can make of the sender's hello.
@Suite struct HandshakeTests {
  private struct Failure: Error {}

  private static let pool = ReadPool(threads: 2, queued: 64)
  private static let old: [[UInt8]: [UInt8]] = [[1]: [1], [2]: [2]]
  private static let source = MapContent([[1]: [10], [3]: [30]])

  private let sink = MapSink(old)
  private let options = ReceiverOptions(keyspace: .default, kind: .plain)

  private func pull(_ handshake: Handshake, sendsOutline: Bool = false) async throws -> SyncReport {
    var options = options
    options.handshake = handshake
    return try await InProcessTransport.call { transport in
      var sending = SenderOptions(keyspace: .default, kind: .plain)
      sending.rules.deletions = .allowed
      sending.rules.order = .byKey
      sending.pullRequest = PullRequest(wantsOutline: sendsOutline, takesPatches: false, isSingleRound: false)
      _ = try await SyncSession.runSender(
        source: Self.source, over: transport, options: sending, pool: Self.pool)
    } _: { transport in
      try await SyncSession.runReceiver(sink: sink, over: transport, options: options, pool: Self.pool)
    }
  }

  @Test("an accepted session runs, and its meter keeps the sender's hello")
  func accepts() async throws {
    let outcome = try await options.handshake.refusing(where: { _ in false }) { try await pull($0) }
    #expect(try !outcome.get().hasLeft)
    #expect(sink.entries == Self.source.entries)
    #expect(options.meter.peer?.root == Self.source.tree.root)
  }

  @Test("a refusal reaches only the caller that asked for it, before any write", arguments: [true, false])
  func refuses(isOuter: Bool) async throws {
    let outer = try await options.handshake.refusing(where: { _ in isOuter }) {
      try await $0.refusing(where: { _ in true }) { try await pull($0) }
    }
    switch outer {
    case .failure(let refusal): #expect(isOuter && refusal.hello.root == Self.source.tree.root)
    case .success(.failure(let refusal)): #expect(!isOuter && refusal.hello.root == Self.source.tree.root)
    case .success(.success): Issue.record("the session was not refused")
    }
    #expect(sink.entries == Self.old)
  }

  @Test("a hook that leaves ends the call without an error or a write")
  func leaves() async throws {
    #expect(try await pull(options.handshake.followed { _, _ in .leave }).hasLeft)
    #expect(sink.entries == Self.old)
  }

  @Test("operations are written only after a complete outline", arguments: [true, false])
  func awaitsOutline(isSent: Bool) async throws {
    let changes = Mutex(0)
    let handshake = options.handshake.followed { _, _ in
      .acceptAfterOutline { part in changes.withLock { $0 += part.changes.count } }
    }
    #expect(try await pull(handshake, sendsOutline: isSent).hasLeft == !isSent)
    #expect(changes.withLock { $0 > 0 } == isSent)
    #expect(sink.entries == (isSent ? Self.source.entries : Self.old))
  }

  @Test("a refused outline ends the session before any write")
  func refusesOutline() async {
    let handshake = options.handshake.followed { _, _ in .acceptAfterOutline { _ in throw Failure() } }
    await #expect(throws: Failure.self) { try await pull(handshake, sendsOutline: true) }
    #expect(sink.entries == Self.old)
  }
}
