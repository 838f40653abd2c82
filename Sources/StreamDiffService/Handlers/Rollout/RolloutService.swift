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
    return router
  }

  @Sendable private func report(_ call: UnaryCall) {
    do {
      let request: ReportRequest = try ReportRequest(decoding: call.request)
      let keyspace: KeyspaceName = try KeyValueService.keyspace(request.keyspace)
      let identity: ReporterIdentity = call.caller.identity.map(ReporterIdentity.init) ?? .anonymous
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
    var response: CollectResponse = CollectResponse()
    response.isStarting = answer.member.isStarting
    response.isRefusing = answer.member.isRefusing
    if answer.reports.isEmpty { try await Self.send(response, to: stream) }
    for (keyspace, reports) in answer.reports {
      response.keyspace = keyspace.description
      for page in Self.pages(of: reports) {
        response.reports = page
        try await Self.send(response, to: stream)
      }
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

  private static func pages<Element>(of elements: [Element]) -> some Sequence<[Element]> {
    stride(from: 0, to: elements.count, by: pageSize).lazy.map { Array(elements[$0...].prefix(pageSize)) }
  }
}
