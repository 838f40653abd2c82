import StreamDiffCore
import StreamDiffTransport
package import StreamDiffWire
import Synchronization

/// The latest index and history that a continuous pull has seen. The pull stops at a server that does not have them in its past,
/// because the destination may then be the only copy of what that server has lost.
package final class FollowedHistory: Sendable {
  private let seen: Mutex<WatchRequest>

  package init(of keyspace: KeyspaceName, continuing trail: HistoryTrail? = nil) {
    var request = WatchRequest(keyspace: keyspace.description, keysOnly: true)
    if let trail {
      (request.group, request.epoch, request.minimumIndex) = (
        trail.history.group, trail.history.epoch, trail.index
      )
    }
    seen = Mutex(request)
  }

  /// A watch from now on. It needs no log, so a server answers OUT_OF_RANGE only if it cannot confirm the history.
  package var request: WatchRequest {
    var request = seen.withLock { $0 }
    request.after = .zero
    return request
  }

  /// The latest index that the pull has seen, and its history.
  package var position: (history: HistoryID, index: LogIndex)? {
    seen.withLock { seen in seen.group.map { (HistoryID(group: $0, epoch: seen.epoch), seen.minimumIndex) } }
  }

  /// Whether the latest index that the pull has seen covers what a log shows.
  package func hasReached(_ log: VersionLog?) -> Bool {
    position.map { $0.index >= log?.index ?? .zero } ?? false
  }

  package func note(_ update: WatchUpdate) { seen.withLock { $0.advance(past: update) } }

  /// Every session of a round calls this first. The watch alone may notice too late, since it reconnects separately.
  @Sendable package func check(on rpc: RPCClient) async throws {
    do {
      let (stream, update) = try await StreamDiffClient.openWatch(request, on: rpc)
      stream.cancel()
      note(update)
    } catch RPCError.status(let status, _) where status.code == .outOfRange {
      throw refusal
    }
  }

  package var refusal: ClientFailure {
    ClientFailure(
      .refused,
      "the server does not continue the history that this pull has followed to index \(request.minimumIndex.rawValue): "
        + "it may have been restored, rolled back or replaced. The destination may hold newer data and stays as it is: "
        + "save or push that, then pull with --accept-loss to take the server's content", reason: .historyLost
    )
  }
}
