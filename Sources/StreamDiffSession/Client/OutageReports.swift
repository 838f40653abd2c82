import NIOCore
import StreamDiffCore
import StreamDiffTransport

/// Tells a person once that the server is lost, and once that it is back. It also tells what answers in its place.
struct OutageReports {
  private var lostAt: ContinuousClock.Instant?
  private var reason: String?

  mutating func lost(_ failure: ClientFailure, _ warn: (String) -> Void) {
    let isNews = lostAt == nil || failure.kind == .refused && failure.detail != reason
    guard isNews, !Task.isCancelled else { return }
    warn("\(lostAt == nil ? "lost" : "cannot reach") the server: \(failure.detail); trying again")
    (lostAt, reason) = (lostAt ?? .now, failure.detail)
  }

  mutating func connected(_ warn: (String) -> Void) {
    guard let lostAt = lostAt.take() else { return }
    warn("regained the server after \(Int(lostAt.duration(to: .now).seconds)) s")
  }
}

extension StreamDiffClient {
  /// Reports outages until the task is cancelled, for a command that makes no call while it has nothing to send. It sends a
  /// health check every two seconds on a connection of its own, and reports nothing until a server has answered once.
  package func reportOutages(to warn: (String) -> Void) async throws {
    try await StreamDiffClient(over: try connection.sibling()).closing { probe in
      var reports = OutageReports()
      var hasConnected = false
      while true {
        if let failure = await probe.outage() {
          if hasConnected { reports.lost(failure, warn) }
        } else {
          hasConnected = true
          reports.connected(warn)
        }
        try await Task.sleep(for: .seconds(2))
      }
    }
  }

  /// - Returns: `nil` if a server answers, even with a refusal.
  private func outage() async -> ClientFailure? {
    do {
      _ = try await connection.run(isPatient: false) { rpc in
        try await rpc.unary("/grpc.health.v1.Health/Check", ByteBuffer(), timeout: .seconds(10))
      }
      return nil
    } catch {
      let failure = ClientFailure(error)
      return failure.kind == .unreachable || error is TLSError ? failure : nil
    }
  }
}
