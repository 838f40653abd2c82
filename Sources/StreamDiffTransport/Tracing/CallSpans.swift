import StreamDiffCore
import StreamDiffWire

/// Spans of gRPC calls, named and described by OpenTelemetry's RPC conventions.
extension TraceSpan {
  /// Continues the caller's trace, or starts one. An unsampled call without a `traceparent` allocates nothing.
  static func serving(_ head: GRPCRequestHead, from host: String) -> TraceSpan? {
    guard let tracer = Tracer.shared else { return nil }
    let parent = head.metadata["traceparent"].flatMap {
      TraceContext(traceparent: $0, state: head.metadata["tracestate"])
    }
    let context = tracer.context(under: parent)
    guard context.isSampled || parent != nil, isTraced(head.path) else { return nil }
    let span = tracer.start(String(head.path.dropFirst()), kind: .server, parent: parent, context: context)
    span.describe(head.path)
    span.set("client.address", .string(host))
    return span
  }

  /// Starts a child of the current span, if there is one.
  static func calling(_ path: String, at authority: String) -> TraceSpan? {
    guard let parent = current, isTraced(path) else { return nil }
    let span = parent.child(String(path.dropFirst()), kind: .client)
    span.describe(path)
    span.set("streamdiff.server", .string(authority))
    return span
  }

  func propagated(in metadata: Metadata) -> Metadata {
    let fields = [HeaderField("traceparent", context.traceparent), HeaderField("tracestate", context.state)]
    return Metadata(fields: metadata.fields + fields.filter { !$0.value.isEmpty })
  }

  /// Ends a server's span. A code that blames the request, or sends it to the leader, is no error of the server.
  func end(_ code: GRPCStatusCode) {
    switch code {
    case .unknown, .deadlineExceeded, .unimplemented, .internal, .unavailable, .dataLoss:
      end(code, isError: true)
    default: end(code, isError: false)
    }
  }

  /// Ends a client's span. The client follows a redirect, so that is no error.
  func end(after error: RPCError) { end(error.status.code, isError: !error.isRedirect) }

  /// Leaves out the status message, which may quote a user's keys.
  func end(_ code: GRPCStatusCode, isError: Bool) {
    set("rpc.grpc.status_code", .number(UInt64(code.rawValue)))
    end(failure: isError ? "\(code)" : nil)
  }

  /// Health checks would be noise, and a connection between members lasts as long as they run.
  private static func isTraced(_ path: String) -> Bool {
    path.hasPrefix("/streamdiff.") && path != "/streamdiff.v1.Peer/Exchange"
  }

  private func describe(_ path: String) {
    guard context.isSampled else { return }
    set("rpc.system", .string("grpc"))
    for (key, name) in zip(["rpc.service", "rpc.method"], path.utf8.split(separator: UInt8(ascii: "/"))) {
      set(key, .string(String(decoding: name, as: UTF8.self)))
    }
  }
}

extension RPCError {
  /// The trailer in which a follower names the leader.
  package static let leaderField = "streamdiff-leader"

  var isRedirect: Bool { status.code == .failedPrecondition && trailers[Self.leaderField] != nil }
}
