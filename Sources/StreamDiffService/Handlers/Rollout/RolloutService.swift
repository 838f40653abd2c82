import NIOCore
import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

/// `streamdiff.v1.Rollout`: takes the reports of pulls, and tells which machine runs which version.
struct RolloutService: Sendable {
  /// Reports in one message, which then has at most 320 KiB.
  private static let pageSize: Int = 256

  let survey: RolloutSurvey

  var router: RPCRouter {
    var router: RPCRouter = RPCRouter([
      "/streamdiff.v1.Rollout/Report": .unary(report),
      "/streamdiff.v1.Rollout/Status": Self.handler(status),
    ])
    // A member whose followers have taken all connections must still answer the others.
    router.reserve(RolloutSurvey.collectPath, Self.handler(collect))
    router.reserve(RolloutSurvey.forgetPath, .unary(forget))
    return router
  }

  @Sendable private func report(_ call: UnaryCall) {
    do {
      let request: ReportRequest = try ReportRequest(decoding: call.request)
      let keyspace: KeyspaceName = try KeyValueService.keyspace(request.keyspace)
      let identity: ReporterIdentity = call.caller.identity.map(ReporterIdentity.init) ?? .anonymous
      // The follower's watch may be on another connection.
      if let interval = request.report.interval { call.link.expectSilence(WatchPace.silence(at: interval)) }
      switch survey.store.store(request.report, in: keyspace, from: identity) {
      case .stored(let isNameShared): call.respond(ReportResponse(isNameShared: isNameShared).encode())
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
    let status: RolloutStatus = try await survey.status(
      of: try KeyValueService.keyspace(request.keyspace), request.query)
    try await Self.send(RolloutResponse(summaryOf: status), to: stream)
    for page in Self.pages(of: status.machines) { try await Self.send(RolloutResponse(page), to: stream) }
  }

  @Sendable private func collect(_ bytes: ByteBuffer, _ stream: ServerStream) async throws {
    let keyspace: KeyspaceName? = try CollectRequest(decoding: bytes).keyspace.map(KeyValueService.keyspace)
    let answer: RolloutSurvey.Answer = survey.ownAnswer(about: keyspace)
    let pages = answer.reports.isEmpty ? [CollectResponse()] : CollectResponse.pages(of: answer.reports)
    for var page in answer.refusals.marking(pages) {
      page.isStarting = answer.member.isStarting
      try await Self.send(page, to: stream)
    }
  }

  @Sendable private func forget(_ call: UnaryCall) {
    call.respondLater {
      let request = try ForgetRequest(decoding: call.request)
      guard request.selection.isSilent || !request.selection.names.isEmpty else {
        throw GRPCStatus(.invalidArgument, "name the machines to forget, or select the silent ones")
      }
      return ForgetResponse(try await survey.forget(request, for: call.caller))
    }
  }

  private static func handler(_ body: @escaping @Sendable (ByteBuffer, ServerStream) async throws -> Void)
    -> RPCHandler
  {
    .stream { stream in
      guard let request = try await stream.next() else {
        throw GRPCStatus(.invalidArgument, "the stream ended without a request")
      }
      do { try await body(request, stream) } catch { throw RPCError(mapping: error) }
    }
  }

  private static func send(_ response: some WireMessage, to stream: ServerStream) async throws {
    let message: ByteBuffer = response.encode()
    try await stream.reserveSpace(for: message.readableBytes)
    try await stream.send(message)
  }

  fileprivate static func pages<Element>(of elements: [Element]) -> some Sequence<[Element]> {
    stride(from: 0, to: elements.count, by: pageSize).lazy.map { Array(elements[$0...].prefix(pageSize)) }
  }
}

extension CollectResponse {
  static func pages(of reports: [KeyspaceName: [HeldReport]]) -> [CollectResponse] {
    reports.flatMap { keyspace, reports in
      RolloutService.pages(of: reports).map { reports in
        var page = CollectResponse()
        (page.keyspace, page.reports) = (keyspace.description, reports)
        return page
      }
    }
  }
}
