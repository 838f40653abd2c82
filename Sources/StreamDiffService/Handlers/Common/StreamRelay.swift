import NIOCore
import StreamDiffFiles
import StreamDiffTransport
import StreamDiffWire

/// Joins a client's stream with the same call at the leader. Each direction takes a message only when it has passed on the
/// one before, so flow control reaches from end to end.
///
/// The leader sees the follower's address.
struct StreamRelay: Sendable {
  let client: ServerStream
  let opening: ServerStream.Opening
  /// Carries no other call.
  let connection: RPCClient
  let leader: ClientStream
  /// Governs the requests.
  let flow: BulkFlow

  func run() async throws {
    do {
      try await withThrowingTaskGroup(of: Bool.self) { group in
        defer { group.cancelAll() }
        group.addTask {
          try await passRequests()
          return false
        }
        group.addTask {
          try await passResponses()
          return true
        }
        // Sessions and mirrors, which have a head, continue through another member.
        if !opening.head.isEmpty {
          group.addTask { try await client.failWhenDraining() }
        }
        for try await isComplete in group where isComplete { return }
      }
    } catch {
      // The leader keeps a session whose connection was lost, and ends one that was cancelled.
      withExtendedLifetime(leader) {
        if client.ending?.status.code == .cancelled { leader.cancel() } else { connection.abort() }
      }
      throw error
    }
  }

  private func passRequests() async throws {
    var next = opening.request
    if next == nil { next = try await client.next() }
    while let message = next {
      try await flow.wait(toSend: message.readableBytes)
      // If the leader has ended the call, its status follows its last responses.
      do { try await leader.send(message) } catch { return }
      next = try await client.next()
    }
    leader.halfClose()
  }

  private func passResponses() async throws {
    var next = try await leader.next()
    client.setInitialMetadata(leader.initialMetadata)
    while let message = next {
      try await client.send(message)
      next = try await leader.next()
    }
    client.setTrailers(leader.trailers)
  }
}
