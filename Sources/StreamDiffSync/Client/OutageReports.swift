import StreamDiffCore

/// Tells a person once that the server is lost, and once that it is back.
struct OutageReports {
  private var lostAt: ContinuousClock.Instant?

  mutating func lost(_ failure: ClientFailure, _ warn: (String) -> Void) {
    guard lostAt == nil, !Task.isCancelled else { return }
    lostAt = .now
    warn("lost the server: \(failure.detail); trying again")
  }

  mutating func connected(_ warn: (String) -> Void) {
    guard let lostAt = lostAt.take() else { return }
    warn("regained the server after \(Int(lostAt.duration(to: .now).seconds)) s")
  }
}

extension StreamDiffClient {
  /// Reports outages until the task is cancelled, for a command that makes no call while it has nothing to send. It keeps a
  /// connection of its own open, and reports nothing until that has worked once.
  package func reportOutages(to warn: (String) -> Void) async throws {
    try await StreamDiffClient(over: try connection.sibling()).closing { probe in
      var reports = OutageReports()
      var hasConnected = false
      while true {
        do {
          try await probe.open()
          hasConnected = true
          reports.connected(warn)
        } catch {
          if hasConnected { reports.lost(ClientFailure(error), warn) }
        }
        try await Task.sleep(for: .seconds(1))
      }
    }
  }
}
