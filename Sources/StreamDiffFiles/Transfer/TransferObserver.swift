package import StreamDiffCore

/// A stage of a transfer, with the meter that reports its progress.
package enum TransferPhase: Sendable {
  case scan(ScanMeter, as: ProgressReading.Activity = .reading)
  /// The session of a push whose source has so many bytes.
  case sending(SyncMeter, of: UInt64, isToServer: Bool)
  case receiving(SyncMeter)
  /// A backup passes what it receives on to a repository. The total is 0 if it is unknown.
  case uploading(SyncMeter, of: UInt64)
  /// The session of a pull into files.
  case pulling(@Sendable () -> ProgressReading)
  /// The wait for the machines of a channel.
  case waiting(@Sendable () -> ProgressReading)
  case unmeasured(ProgressReading.Activity)

  package var reading: ProgressReading {
    switch self {
    case .scan(let meter, let activity):
      return ProgressReading(activity, done: meter.bytes.done, of: meter.bytes.total)
    case .sending(let meter, let bytes, let isToServer):
      let reading = meter.stage.reading(ofSender: meter, sourceBytes: bytes)
      return reading.activity == .waitingForServer && !isToServer ? ProgressReading(.uploading) : reading
    case .receiving(let meter): return ProgressReading(.receiving, done: meter.rebuiltBytes)
    case .uploading(let meter, let bytes):
      return ProgressReading(.uploading, done: meter.rebuiltBytes, of: bytes)
    case .pulling(let read), .waiting(let read): return read()
    case .unmeasured(let activity): return ProgressReading(activity)
    }
  }
}

/// Connects a transfer to the program that runs it. An observer makes no decision about data.
package protocol TransferObserver: Sendable {
  func warn(_ message: String)
  /// Words a remedy for the running command, for a message that does not end it: a warning, a report or a retried failure.
  func advice(_ remedy: Remedy) -> String
  /// Takes the lines of a pull to `StandardStream.name`.
  func output(_ bytes: [UInt8])
  func show<Value>(_ phase: TransferPhase, during body: () async throws -> Value) async throws -> Value
  /// Reports a step of the running phase, which the periodic lines of progress in a log could miss.
  func logProgress(_ message: String)
  /// Runs `body`, whose phases are one transfer: a push, a pull, or a round of a follower.
  func timing<Value>(_ body: () async throws -> Value) async throws -> Value
  /// Runs `body`, and runs `cleanUp` if the process is about to end before `body` does.
  func guarding<Value>(
    _ cleanUp: @escaping @Sendable () async -> Void, during body: () async throws -> Value
  ) async throws -> Value
}

extension TransferObserver {
  package func advice(_ remedy: Remedy) -> String { remedy.description }

  package func logProgress(_ message: String) {}

  package func timing<Value>(_ body: () async throws -> Value) async throws -> Value { try await body() }

  func warn(ofRights names: [String]) {
    for name in names { warn("\(name): setuid and setgid are not transferred, because owners are not") }
  }

  func warn(ofStrays count: Int) {
    guard count > 0 else { return }
    warn(
      "the keyspace has \(count) pieces that no file lists: a push is running or was interrupted; the next complete "
        + "push removes them")
  }
}

/// The library's observer, which leaves the terminal and signals to the application.
package struct WarningObserver: TransferObserver {
  let onWarning: @Sendable (String) -> Void

  package init(onWarning: @escaping @Sendable (String) -> Void) { self.onWarning = onWarning }

  package func warn(_ message: String) { onWarning(message) }
  package func output(_ bytes: [UInt8]) { preconditionFailure("the library treats every path as a file") }

  package func show<Value>(_ phase: TransferPhase, during body: () async throws -> Value) async throws
    -> Value
  {
    try await body()
  }

  package func guarding<Value>(
    _ cleanUp: @escaping @Sendable () async -> Void, during body: () async throws -> Value
  ) async throws -> Value {
    try await body()
  }
}
