import NIOCore
package import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire
import Synchronization

/// Tells the server what a pull has deployed, on the connection that the pull already has. No failure here fails the pull.
package final class PullReporter: Sendable {
  /// How often a follower looks whether its connection has been replaced.
  private static let pollInterval: Duration = .seconds(1)
  private static let retryInterval: Duration = .seconds(5)
  /// For a server without reports. A new connection is tried at once.
  private static let unsupportedInterval: Duration = .seconds(60)
  private static let callTimeout: Duration = .seconds(5)
  /// How long a pull that has ended waits for the answer to its last report. The report does not depend on the answer.
  private static let lastTimeout: Duration = .milliseconds(500)

  private let keyspace: KeyspaceName
  private let isNamed: Bool
  private let warn: @Sendable (String) -> Void
  /// Its sequence is set only in the copies that are sent.
  private let state: AsyncCondition<MachineReport>
  private let sequence: Count = Count()
  private let lastWarning: Mutex<String?> = Mutex(nil)
  /// Whether the latest round has something to report, or an earlier one had.
  private let hasOutcome: Atomic<Bool> = Atomic(false)

  /// - Parameters:
  ///   - name: `nil` for the host's name. The report then also names the destination, since a host may have several.
  ///   - channel: the tag that the pull reads.
  package init(
    name: String?, of keyspace: KeyspaceName, channel: VersionTag?, to destination: TransferLocation,
    follows: Bool, warn: @escaping @Sendable (String) -> Void
  ) {
    self.keyspace = keyspace
    self.warn = warn
    isNamed = name != nil
    let host: String = MachineReport.fit(WriterName.machine, into: RolloutLimits.nameBytes)
    var report: MachineReport = MachineReport(name: name ?? (host.isEmpty ? "(none)" : host))
    report.channel = channel?.description ?? ""
    report.process = .random(in: 1 ... .max)
    report.follows = follows
    if name == nil {
      let place = if case .path(let path) = destination { Self.absolute(path) } else { destination.name }
      report.destination = Self.label(of: PathText.bytes(place))
    }
    state = AsyncCondition(report)
  }

  /// Runs all rounds of a pull. A follower reports meanwhile, and any pull reports how it has ended unless it was cancelled.
  package nonisolated(nonsending) func reporting<Value>(
    to client: StreamDiffClient, _ body: nonisolated(nonsending) () async throws -> Value
  ) async throws -> Value {
    let repetition: Task<Void, any Error>? =
      state.withLock(\.follows) ? Task { try await self.repeatReports(to: client) } : nil
    let result: Result<Value, any Error>
    do { result = .success(try await body()) } catch { result = .failure(error) }
    repetition?.cancel()
    _ = await repetition?.result
    guard !Task.isCancelled, hasOutcome.load(ordering: .relaxed) || sequence.value > 0 else {
      return try result.get()
    }
    let report: MachineReport = state.withLock { $0 }
    var last: MachineReport = report
    last.follows = false
    if case .failure(let error) = result {
      let failure: ClientFailure = ClientFailure(error)
      // The pull that holds the lock reports for this destination.
      guard failure.cause != .destinationLocked else { throw error }
      last.hasStopped = report.follows
      let end = MachineReport.Failure(.pull, at: nil, fitting: failure.detail)
      if report.failure?.message != end.message { last.failure = end }
    }
    _ = try? await withDeadline(.now + Self.lastTimeout) { [last] in
      await self.send(last, on: client.reads.connection)
    }
    return try result.get()
  }

  /// Takes the machine's state after each step.
  func note(_ machine: DeploymentMachine) {
    let hasFailed = state.update { report in
      machine.describe(in: &report)
      return report.failure != nil
    }
    if hasFailed || machine.action == .finish(.pulled) { hasOutcome.store(true, ordering: .relaxed) }
  }

  private func repeatReports(to client: StreamDiffClient) async throws {
    var sent: MachineReport?
    // A strong reference would keep a replaced connection open.
    weak var used: RPCClient?
    var due: ContinuousClock.Instant = .now
    var isSupported: Bool = true
    while true {
      let report: MachineReport = state.withLock { $0 }
      let rpc: RPCClient? = client.connection.current
      let isNewConnection: Bool = rpc != nil && rpc !== used
      // The pull makes the first connection. Later its watch may stay on another one, so a report has to replace a broken one.
      if isNewConnection || sent != nil && (isSupported && report != sent || .now >= due) {
        let pause: Duration = await send(report, on: client.connection)
        sent = report
        used = rpc
        due = .now + pause * Double.random(in: 0.8...0.9)
        isSupported = pause != Self.unsupportedInterval
      }
      try await withDeadline(.now + Self.pollInterval) { [state] in
        try await state.waitUnlessCancelled { $0 != report ? true : nil }
      }
      try Task.checkCancellation()
    }
  }

  /// - Returns: the time within which to send the report again.
  @discardableResult
  private func send(_ report: MachineReport, on connection: FailoverConnection) async -> Duration {
    var request: ReportRequest = ReportRequest(keyspace: keyspace.description, report)
    sequence.add(1)
    request.report.sequence = sequence.value
    do {
      let bytes: ByteBuffer = try await connection.run(isPatient: false, classify: Self.classify) { rpc in
        try await rpc.unary(
          StreamDiffClient.path("Rollout/Report"), request.encode(), timeout: Self.callTimeout)
      }
      if try ReportResponse(decoding: bytes).isNameShared {
        complain(
          "another pull reports as \(printable(report.name.utf8)), and each hides the other: give each its own --name"
        )
      }
      return RolloutLimits.repetition
    } catch RPCError.status(let status, _) where status.code == .unimplemented {
      if isNamed {
        complain("the server's release does not take reports: upgrade it for `streamdiff rollout`")
      }
      return Self.unsupportedInterval
    } catch RPCError.status(let status, _) where [.resourceExhausted, .invalidArgument].contains(status.code)
    {
      complain("the server refuses the report of this pull: \(printable(status.message.utf8))")
      return RolloutLimits.repetition
    } catch {
      return Self.retryInterval
    }
  }

  /// A late answer must not move the followers of a busy member to another one.
  private static func classify(_ error: any Error) -> ServerFailure? {
    ServerFailure(error).flatMap { $0 == .silent ? nil : $0 }
  }

  private func complain(_ message: String) {
    if lastWarning.withLock({ exchange(&$0, with: message) }) != message { warn(message) }
  }

  /// The host and the destination, which identify a pull that has no name. Blocks.
  static func defaultName(for path: String) -> String { "\(printable(WriterName.machine)) \(absolute(path))" }

  /// The same text before and after a pull has created the path.
  private static func absolute(_ path: String) -> String {
    if let resolved = PathText.resolved(path) { return resolved }
    let (parent, name): (String, [UInt8]) = PathText.split(path)
    guard parent != path else { return path }
    let start: String = absolute(parent)
    return name.isEmpty ? start : "\(start == "/" ? "" : start)/\(PathText.string(name))"
  }

  /// Long paths stay distinct.
  private static func label(of path: [UInt8]) -> String {
    let text: String = printable(path)
    guard text.utf8.count > RolloutLimits.destinationBytes else { return text }
    let suffix: String = "…\(SHA256.digest(path).description.prefix(12))"
    return MachineReport.fit(path, into: RolloutLimits.destinationBytes - suffix.utf8.count) + suffix
  }
}
