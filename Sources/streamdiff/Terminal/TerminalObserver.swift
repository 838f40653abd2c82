import StreamDiffService

/// Shows a transfer's progress and warnings on standard error, and cleans up after SIGINT and SIGTERM.
struct TerminalObserver: TransferObserver {
  let showsProgress: Bool
  /// `false` if the command cancels the transfer on a signal, so that the transfer cleans up by itself.
  var handlesSignals = true
  /// Replaces the session's count of received bytes, which advances only when whole objects have arrived.
  var downloadedBytes: (@Sendable () -> UInt64)?

  func warn(_ message: String) { Output.complain(message) }
  func output(_ bytes: [UInt8]) { Output.write(bytes) }

  func show<Value>(_ phase: TransferPhase, during body: () async throws -> Value) async throws -> Value {
    var work = ProgressBar.Work.transfer(phase)
    if case .receiving = phase, let downloadedBytes { work = .downloading(downloadedBytes) }
    return try await ProgressBar.show(work, isOn: showsProgress, during: body)
  }

  func guarding<Value>(
    _ cleanUp: @escaping @Sendable () async -> Void, during body: () async throws -> Value
  ) async throws -> Value {
    guard handlesSignals else { return try await body() }
    return try await SignalHandler.guarding(cleanUp, during: body)
  }
}
