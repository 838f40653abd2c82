import StreamDiffCore
import StreamDiffService
import Synchronization
import UnixSignals

/// Shows a transfer's progress and warnings on standard error, and cleans up after a signal.
struct TerminalObserver: TransferObserver {
  let showsProgress: Bool
  /// Whether the command lists changes while it works. A bar would garble that list; lines in a log do not.
  var listsChanges = false
  /// `false` if the command cancels the transfer on a signal, so that the transfer cleans up by itself.
  var handlesSignals = true
  var signals = SignalHandler.standardSignals
  /// Runs ahead of the session's count of received bytes, which advances only when whole objects have arrived.
  var downloadedBytes: (@Sendable () -> UInt64)?
  var wording: @Sendable (Remedy) -> String = { $0.description }

  func advice(_ remedy: Remedy) -> String { wording(remedy) }
  func warn(_ message: String) { Output.complain(message) }
  func output(_ bytes: [UInt8]) { Output.write(bytes) }

  func show<Value>(_ phase: TransferPhase, during body: () async throws -> Value) async throws -> Value {
    let isOn = showsProgress && !(listsChanges && Output.isTerminal)
    guard let downloadedBytes else {
      return try await ProgressBar.show({ phase.reading }, isOn: isOn, during: body)
    }
    let download = DownloadProgress(of: phase, counting: downloadedBytes)
    return try await ProgressBar.show({ download.reading }, isOn: isOn, during: body)
  }

  func logProgress(_ message: String) {
    if showsProgress, !Output.isTerminal { Output.complain(message) }
  }

  func timing<Value>(_ body: () async throws -> Value) async throws -> Value {
    try await ProgressBar.timing(body)
  }

  func guarding<Value>(
    _ cleanUp: @escaping @Sendable () async -> Void, during body: () async throws -> Value
  ) async throws -> Value {
    guard handlesSignals else { return try await body() }
    return try await SignalHandler.guarding(on: signals, cleanUp, during: body)
  }
}

/// Adds the bytes of unfinished responses to the readings of a phase that receives from a repository.
private final class DownloadProgress: Sendable {
  private let phase: TransferPhase
  private let downloadedBytes: @Sendable () -> UInt64
  /// The activity and the downloaded bytes at the last reading, and the latter when that activity began.
  private let state: Mutex<(activity: ProgressReading.Activity?, last: UInt64, before: UInt64)>

  init(of phase: TransferPhase, counting downloadedBytes: @escaping @Sendable () -> UInt64) {
    (self.phase, self.downloadedBytes) = (phase, downloadedBytes)
    state = Mutex((nil, downloadedBytes(), 0))
  }

  var reading: ProgressReading {
    var reading = phase.reading
    let (activity, bytes) = (reading.activity, downloadedBytes())
    let arrived = state.withLock { state in
      state = (activity, bytes, activity == state.activity ? state.before : state.last)
      return bytes - state.before
    }
    if activity == .receiving || activity == .receivingPatch { reading.done = max(reading.done, arrived) }
    return reading
  }
}
