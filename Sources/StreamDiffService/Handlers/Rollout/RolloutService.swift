import NIOCore
import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

/// `streamdiff.v1.Rollout`: takes the reports of pulls, and tells which machine runs which version.
struct RolloutService: Sendable {
  private static let unacknowledged: GRPCStatus = GRPCStatus(
    .unavailable, "this member has stored the report, but reaches no majority of its group: send it again")

  let survey: RolloutSurvey

  var router: RPCRouter {
    var router: RPCRouter = RPCRouter([
      "/streamdiff.v1.Rollout/Report": .unary(report),
      "/streamdiff.v1.Rollout/Status": Self.handler(status),
      "/streamdiff.v1.Rollout/Retry": .unary(retry),
      "/streamdiff.v1.Rollout/AwaitRetry": Self.handler(awaitRetry),
    ])
    // A member whose followers have taken all connections must still answer the others.
    router.reserve(RolloutSurvey.collectPath, Self.handler(collect))
    router.reserve(RolloutCommands.forgetPath, .unary(forget))
    router.reserve(ReportSharer.path, .unary(share))
    return router
  }

  @Sendable private func report(_ call: UnaryCall) {
    do {
      let request: ReportRequest = try ReportRequest(decoding: call.request)
      let machine: MachineKey = try Self.machine(of: request, from: call.caller)
      call.link.noteMachine(request.report.label, in: machine.keyspace)
      // The follower's watch may be on another connection.
      if let interval = request.report.interval { call.link.expectSilence(WatchPace.silence(at: interval)) }
      let outcome = survey.store.store(request.report, of: machine) { response in
        guard let response else { return call.fail(Self.unacknowledged) }
        call.respond(response.encode())
      }
      switch outcome {
      case .stored: break
      case .identityIsFull:
        throw GRPCStatus(
          .resourceExhausted,
          "this member holds \(RolloutLimits.reportsPerIdentity) reports of this identity: use more members or certificates"
        )
      case .tableIsFull:
        throw GRPCStatus(
          .resourceExhausted, "this member holds \(RolloutLimits.reports) reports: use more members")
      }
    } catch {
      call.fail(mapping: error)
    }
  }

  @Sendable private func status(_ bytes: ByteBuffer, _ stream: ServerStream) async throws {
    let request: RolloutRequest = try RolloutRequest(decoding: bytes)
    let keyspace: KeyspaceName = try KeyValueService.keyspace(request.keyspace)
    var query: RolloutQuery = request.query
    query.showsOutput = stream.caller.rights.allows(Permission(.operator, in: .keyspace(keyspace)))
    let status: RolloutStatus = try await survey.status(of: keyspace, query)
    try await Self.send(RolloutResponse(summaryOf: status), to: stream)
    for page in status.machines.pages(of: RolloutLimits.batchReports) {
      try await Self.send(RolloutResponse(page), to: stream)
    }
  }

  @Sendable private func collect(_ bytes: ByteBuffer, _ stream: ServerStream) async throws {
    let request: CollectRequest = try CollectRequest(decoding: bytes)
    let answer = survey.ownAnswer(about: try request.keyspace.map(KeyValueService.keyspace), request.scope)
    for page in CollectResponse.pages(of: answer) { try await Self.send(page, to: stream) }
  }

  @Sendable private func forget(_ call: UnaryCall) {
    call.respondLater {
      let request = try ForgetRequest(decoding: call.request)
      guard request.selection.isSilent || !request.selection.names.isEmpty else {
        throw GRPCStatus(.invalidArgument, "name the machines to forget, or select the silent ones")
      }
      return ForgetResponse(try await RolloutCommands(survey: survey).forget(request, for: call.caller))
    }
  }

  @Sendable private func retry(_ call: UnaryCall) {
    call.respondLater {
      RetryResponse(try await RolloutCommands(survey: survey).retry(try RetryRequest(decoding: call.request)))
    }
  }

  @Sendable private func awaitRetry(_ bytes: ByteBuffer, _ stream: ServerStream) async throws {
    let request = try ReportRequest(decoding: bytes)
    let machine = try Self.machine(of: request, from: stream.caller)
    stream.markResumable()
    try await withThrowingTaskGroup(of: Void.self) { [store = survey.store] group in
      defer { group.cancelAll() }
      group.addTask { try await store.waitForRetry(after: request.report, of: machine) }
      group.addTask { try await stream.failWhenDraining() }
      try await group.next()
    }
  }

  @Sendable private func share(_ call: UnaryCall) {
    call.respondLater { [survey] in
      let batch = try ShareRequest(decoding: call.request).batch
      // The sender may have joined a moment ago.
      if batch.receiverSource == 0 { survey.store.configure(for: survey.replica) }
      guard let receipt = await survey.store.receive(batch) else {
        throw GRPCStatus(
          .unavailable,
          "this server is not member \(batch.receiver.rawValue), or does not know the sender yet"
        )
      }
      return ShareResponse(receipt)
    }
  }

  private static func machine(of request: ReportRequest, from caller: Caller) throws -> MachineKey {
    let identity: ReporterIdentity = caller.identity.map(ReporterIdentity.init) ?? .anonymous
    return MachineKey(request.report, in: try KeyValueService.keyspace(request.keyspace), from: identity)
  }

  private static func handler(_ body: @escaping @Sendable (ByteBuffer, ServerStream) async throws -> Void)
    -> RPCHandler
  {
    .stream { stream in
      let request = try await stream.request()
      do { try await body(request, stream) } catch { throw RPCError(mapping: error) }
    }
  }

  private static func send(_ response: some WireMessage, to stream: ServerStream) async throws {
    let message: ByteBuffer = response.encode()
    try await stream.reserveSpace(for: message.readableBytes)
    try await stream.send(message)
  }
}
