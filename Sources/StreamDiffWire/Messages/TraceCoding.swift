import CStreamDiffProtos
package import NIOCore
package import StreamDiffCore

/// The messages of an OTLP trace export, which are the same over gRPC and HTTP.
package enum OTLP {
  package static func request(_ spans: [SpanRecord], resource: [String: SpanValue]) -> ByteBuffer {
    var buffer = ByteBuffer()
    ProtoCoding.encode(into: &buffer, Otlp__ExportRequest(), otlp__export_request__init) { request, arena in
      request.resource_spans = arena.message(otlp__resource_spans__init) { message, arena in
        message.resource = arena.message(otlp__resource__init) { message, arena in
          message.n_attributes = resource.count
          message.attributes = attributes(resource.sorted { $0.key < $1.key }, &arena)
        }
        message.scope_spans = arena.message(otlp__scope_spans__init) { message, arena in
          message.scope = arena.message(otlp__scope__init) { $0.name = $1.string("streamdiff") }
          message.n_spans = spans.count
          message.spans = arena.messages(spans, otlp__span__init, fill)
        }
      }
    }
    return buffer
  }

  package static func rejectedSpans(in response: ByteBuffer) throws(WireError) -> Int {
    try ProtoCoding.decode(response, otlp__export_response__unpack) { message in
      max(0, Int(message.partial_success?.pointee.rejected_spans ?? 0))
    }
  }

  /// The delay of the `RetryInfo` among the status details of a gRPC response. Malformed details count as absent.
  package static func retryDelay(in trailers: Metadata) -> Duration? {
    guard let details = trailers.binary("grpc-status-details-bin") else { return nil }
    let info: [UInt8]? = try? ProtoCoding.decode(ByteBuffer(bytes: details), otlp__failure__unpack) {
      message in
      (0..<message.n_details).compactMap { message.details[$0]?.pointee }
        .first { String(cString: $0.type_url).hasSuffix("/google.rpc.RetryInfo") }.map { [UInt8]($0.value) }
    }
    guard let info else { return nil }
    return try? ProtoCoding.decode(ByteBuffer(bytes: info), otlp__retry_info__unpack) { message -> Duration in
      guard let delay = message.retry_delay?.pointee else { return .zero }
      return .seconds(UInt32(clamping: delay.seconds)) + .nanoseconds(max(0, delay.nanos))
    }
  }

  private static func fill(_ message: inout Otlp__Span, _ span: SpanRecord, _ arena: inout MessageArena) {
    func bytes(_ id: UInt64) -> [UInt8] { withUnsafeBytes(of: id.bigEndian) { Array($0) } }
    message.trace_id = arena.bytes(span.context.trace.bytes)
    message.span_id = arena.bytes(bytes(span.context.span))
    message.trace_state = arena.string(span.context.state)
    message.parent_span_id = arena.bytes(span.parent.map(bytes) ?? [])
    message.name = arena.string(span.name)
    message.kind = span.kind.rawValue
    message.start = span.start
    message.end = span.end
    message.n_attributes = span.attributes.count
    message.attributes = attributes(span.attributes, &arena)
    guard let failure = span.failure else { return }
    message.status = arena.message(otlp__status__init) { status, arena in
      status.code = 2
      status.message = arena.string(failure)
    }
  }

  private static func attributes(_ values: [(key: String, value: SpanValue)], _ arena: inout MessageArena)
    -> UnsafeMutablePointer<UnsafeMutablePointer<Otlp__Attribute>?>?
  {
    arena.messages(values, otlp__attribute__init) { message, attribute, arena in
      message.key = arena.string(attribute.key)
      message.value = arena.message(otlp__value__init) { value, arena in
        switch attribute.value {
        case .string(let text):
          value.kind_case = OTLP__VALUE__KIND_TEXT
          value.text = arena.string(text)
        case .number(let number):
          value.kind_case = OTLP__VALUE__KIND_NUMBER
          value.number = Int64(clamping: number)
        }
      }
    }
  }
}

extension Streamdiff__V1__Append {
  /// Skips invalid traces, which must not hold up replication.
  var entryTraces: [EntryTrace] {
    (0..<n_traces).compactMap { position in
      guard let trace = traces[position]?.pointee, trace.span_id != 0,
        let id = TraceID(bytes: [UInt8](trace.trace_id))
      else { return nil }
      return EntryTrace(
        index: LogIndex(trace.index), context: TraceContext(trace: id, span: trace.span_id, isSampled: true))
    }
  }

  mutating func set(_ entryTraces: [EntryTrace], _ arena: inout MessageArena) {
    n_traces = entryTraces.count
    traces = arena.messages(entryTraces, streamdiff__v1__entry_trace__init) { message, trace, arena in
      message.index = trace.index.rawValue
      message.trace_id = arena.bytes(trace.context.trace.bytes)
      message.span_id = trace.context.span
    }
  }
}
