import StreamDiffCore
import StreamDiffWire

extension EntryPoints {
  /// The header that callers send, the variables that operators set, and the details of a collector's refusal.
  static let tracing = [traceparent, tracingVariables, retryInfo]

  static let retryInfo = EntryPoint(
    "otlp-retry-info", shape: .protobuf, dictionary: [[0x0a], [0x12], [0x1a], [0xff, 0xff, 0xff, 0xff]],
    seeds: {
      let type = Array("type.googleapis.com/google.rpc.RetryInfo".utf8)
      let detail: [UInt8] = [0x0a, UInt8(type.count)] + type + [0x12, 4, 0x0a, 2, 0x08, 3]
      return [[0x1a, UInt8(detail.count)] + detail, [0x08, 14]]
    }
  ) { input, seen in
    var trailers = Metadata()
    try trailers.add("grpc-status-details-bin", binary: Array(input))
    guard let delay = OTLP.retryDelay(in: trailers) else { return seen.note("none") }
    seen.note("\(delay == .zero)")
    try require(delay >= .zero, "the delay is negative")
  }

  static let traceparent = EntryPoint(
    "traceparent", shape: .lines, dictionary: ["-", "00", "ff"].map { Array($0.utf8) },
    seeds: {
      ["00", "01"].map { Array("\($0)-5d1e7a90c3b24f68a1d04e9b7c26f385-00c4e19a7b3d5f62-\($0)".utf8) }
    }
  ) { input, seen in
    guard let context = TraceContext(traceparent: String(decoding: input, as: UTF8.self)) else {
      return seen.note("malformed")
    }
    seen.note("\(context.isSampled)")
    try require(
      TraceContext(traceparent: context.traceparent) == context, "passing it on changes the context")
  }

  static let tracingVariables = EntryPoint(
    "otel-variables", shape: .lines,
    dictionary: ["%0a", "%", "://", "[", "]", "=", ",", "nan"].map { Array($0.utf8) },
    seeds: {
      ["http://[::1]:4318/a\nk=a%20b,l=c\ntraceidratio\n0.5\n64", "collector:4317"].map { Array($0.utf8) }
    }
  ) { input, seen in
    let names = [
      "EXPORTER_OTLP_ENDPOINT", "EXPORTER_OTLP_HEADERS", "TRACES_SAMPLER", "TRACES_SAMPLER_ARG",
      "BSP_MAX_QUEUE_SIZE",
    ]
    let lines = input.split(separator: UInt8(ascii: "\n")).map { String(decoding: $0, as: UTF8.self) }
    let variables = Dictionary(uniqueKeysWithValues: zip(names.map { "OTEL_" + $0 }, lines))
    guard let settings = try? TracingSettings(environment: { variables[$0] }) else { return seen.note("off") }
    seen.note(count: settings.headers.count)
    seen.note("\(settings.sampler.samples(TraceID(high: 1, low: 1), parent: nil))")
    let sent =
      [settings.endpoint.authority, settings.endpoint.path] + settings.headers.map { $0.key + $0.value }
    try require(
      sent.joined().utf8.allSatisfy { 0x20...0x7e ~= $0 }, "a request would have a control character")
  }
}
