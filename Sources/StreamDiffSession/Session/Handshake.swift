package import StreamDiffCore
import StreamDiffTransport
import Synchronization

/// The caller's part in the opening of a session. Every call of the session runs it before any content travels.
package struct Handshake: Sendable {
  /// How a session goes on after the peer's hello. A sender can only accept.
  package enum Verdict: Sendable {
    case accept
    /// Passes each part of the sender's outline to a function. The session leaves if operations come first.
    case acceptAfterOutline(@Sendable (ChangeOutline) async throws -> Void)
    /// Ends the call without a write, for example because the hook has read the patches that replace the session.
    case leave
  }

  /// Refuses the peer by throwing. It may receive the messages that follow the hello.
  package typealias Hook = @Sendable (Hello, any SyncTransport) async throws -> Verdict

  package struct Refusal: Error {
    package let hello: Hello
  }

  /// Runs before a client opens the call on a connection.
  package var checkConnection: (@Sendable (RPCClient) async throws -> Void)?
  /// Adds to this side's hello.
  package var completeHello: @Sendable (inout Hello) -> Void = { _ in }
  /// Answers what a sender asks before its hello. May block.
  package var answer: (@Sendable (PatchQuestion) throws -> [UInt8])?

  package init() {}
  private(set) var onHello: Hook = { _, _ in .accept }

  func complete(_ message: SyncMessage) -> SyncMessage {
    guard case .hello(var hello) = message else { return message }
    completeHello(&hello)
    return .hello(hello)
  }

  /// A handshake in which `next` decides about each hello that this one accepts.
  package func followed(by next: @escaping Hook) -> Handshake {
    var handshake = self
    handshake.onHello = { [onHello] hello, transport in
      let verdict = try await onHello(hello, transport)
      guard case .accept = verdict else { return verdict }
      return try await next(hello, transport)
    }
    return handshake
  }

  /// Runs `body` with a handshake that also refuses each hello for which `isRefused` holds.
  /// - Returns: the refusal if it has ended the last session of `body`. Other errors are thrown.
  package func refusing<Value>(
    where isRefused: @escaping @Sendable (Hello) -> Bool, _ body: (Handshake) async throws -> Value
  ) async throws -> Result<Value, Refusal> {
    let last = Mutex<Refusal?>(nil)
    let stricter = followed { hello, _ in
      let refusal = isRefused(hello) ? Refusal(hello: hello) : nil
      last.withLock { $0 = refusal }
      if let refusal { throw refusal }
      return .accept
    }
    do { return .success(try await body(stricter)) } catch {
      guard let refusal = last.withLock({ $0 }) else { throw error }
      return .failure(refusal)
    }
  }
}

extension PushState {
  package static func warning(about keyspace: KeyspaceName) -> String {
    "keyspace \(keyspace) has an unfinished push, so its files may be from two versions until a push completes"
  }
}

extension Hello {
  /// The root of the entire keyspace, if a source's hello has that of a part and names both.
  package var completeRoot: Digest? { pullResponse?.completeRoot ?? versionRoot }
}
