import NIOCore
import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

/// Keeps a call of `Rollout.AwaitRetry` open while a follower has failed, so that it hears of a retry before its next report.
struct RetryListener {
  /// Limits the reports that calls cause if they end at once.
  private static let shortestCall: Duration = .seconds(1)

  private let keyspace: KeyspaceName
  private let prompt: @Sendable () -> Void
  private var call: (task: Task<Void, any Error>, report: MachineReport, isOver: AsyncCondition<Bool>)?
  private weak var connection: RPCClient?

  /// - Parameter prompt: is called when the follower has to report, because a retry waits or the call has broken.
  init(keyspace: KeyspaceName, prompt: @escaping @Sendable () -> Void) {
    self.keyspace = keyspace
    self.prompt = prompt
  }

  /// Starts, keeps or ends the call, after a member has acknowledged `report` on `rpc`.
  mutating func update(after report: MachineReport, on rpc: RPCClient?) {
    guard let rpc, report.failure != nil, !report.isRetrying else { return stop() }
    if let call, rpc === connection, !call.isOver.withLock({ $0 }), call.report.retry == report.retry,
      call.report.failure?.content == report.failure?.content
    {
      return
    }
    stop()
    let isOver = AsyncCondition(false)
    let request = ReportRequest(keyspace: keyspace.description, report)
    let task = Task { [prompt] in
      let earliestEnd: ContinuousClock.Instant = .now + Self.shortestCall
      guard await Self.listen(request, on: rpc) else { return }
      try await Task.sleep(until: earliestEnd)
      isOver.update { $0 = true }
      prompt()
    }
    call = (task, report, isOver)
    connection = rpc
  }

  mutating func stop() { call.take()?.task.cancel() }

  /// - Returns: `false` if another call on this connection would not help.
  private static func listen(_ request: ReportRequest, on rpc: RPCClient) async -> Bool {
    do {
      let stream = try await rpc.open(StreamDiffClient.path("Rollout/AwaitRetry"))
      // If the call has already ended, `next` throws the reason.
      try? await stream.sendLast(request.encode())
      _ = try await stream.next()
      return true
    } catch {
      let lasting: [GRPCStatusCode] = [.unimplemented, .permissionDenied, .resourceExhausted]
      return !lasting.contains(error.status.code)
    }
  }
}
