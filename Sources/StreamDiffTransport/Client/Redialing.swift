import StreamDiffCore

/// Starts another attempt at a TCP connection after each `interval`, while the earlier ones go on.
///
/// The kernel repeats a SYN less and less often, so one long attempt would notice late that a machine is back. Short attempts
/// would never cross a slow link. The first outcome counts, and a connection that loses closes when it is released.
func redialing(
  every interval: Duration, for timeout: Duration, _ attempt: @escaping @Sendable () async throws -> RPCClient
) async throws -> RPCClient {
  let outcome = AsyncCondition<Result<RPCClient, any Error>?>(nil)
  let dialing = Task {
    for _ in 0..<max(1, Int(timeout / interval)) {
      Task {
        let result: Result<RPCClient, any Error>
        do { result = .success(try await attempt()) } catch { result = .failure(error) }
        outcome.update { $0 = $0 ?? result }
      }
      try await Task.sleep(for: interval)
    }
  }
  defer {
    dialing.cancel()
    // Attempts that are still running must not keep the winner open.
    outcome.update { $0 = .failure(CancellationError()) }
  }
  return try await outcome.waitUnlessCancelled { $0 }.get()
}
