import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite("Tracing") struct TracingTests {
  private static let ids = "5d1e7a90c3b24f68a1d04e9b7c26f385-00c4e19a7b3d5f62"

  private func settings(_ variables: [String: String]) throws -> TracingSettings? {
    let all = variables.merging(["EXPORTER_OTLP_ENDPOINT": "http://collector:4318"]) { given, _ in given }
    return try TracingSettings { all[String($0.dropFirst("OTEL_".count))] }
  }

  @Test(
    "a traceparent is sampled by its lowest flag, and later versions may add fields",
    arguments: [
      ("00-\(ids)-01", "01"), ("00-\(ids)-03", "01"), ("00-\(ids)-02", "00"), ("01-\(ids)-01-x", "01"),
    ])
  func validParent(header: String, flags: String) {
    #expect(TraceContext(traceparent: header)?.traceparent == "00-\(Self.ids)-\(flags)")
  }

  @Test(
    "an invalid traceparent is ignored",
    arguments: [
      "", "00-\(ids)", "ff-\(ids)-01", "00-\(ids)-01-x", "00-\(ids)-+1", "00-\(ids.uppercased())-01",
      "00-00000000000000000000000000000000-00c4e19a7b3d5f62-01",
    ])
  func invalidParent(header: String) { #expect(TraceContext(traceparent: header) == nil) }

  @Test("the sampler keeps its ratio, and children decide as their root did", arguments: [0, 0.01, 0.5, 1])
  func sampling(ratio: Double) throws {
    let settings = try #require(
      try settings(["TRACES_SAMPLER": "traceidratio", "TRACES_SAMPLER_ARG": "\(ratio)"]))
    let tracer = Tracer(settings, seed: 1) { 0 }
    let roots = (0..<20_000).map { _ in tracer.context(under: nil) }
    let share = Double(roots.count { $0.isSampled }) / 20_000
    #expect(abs(share - ratio) <= 0.2 * min(ratio, 1 - ratio))
    #expect(roots.allSatisfy { tracer.context(under: $0).isSampled == $0.isSampled })
  }

  @Test("a span ends once, and a full queue counts what it drops")
  func queue() async throws {
    let tracer = Tracer(try #require(try settings(["BSP_MAX_QUEUE_SIZE": "3"])), seed: 1) { 0 }
    for number in 0..<5 {
      let span = tracer.start("\(number)", parent: nil)
      span.end()
      span.end(failure: "late")
    }
    #expect(await tracer.nextBatch().map(\.name) == ["0", "1", "2"])
    tracer.finished(exported: 2, failed: 1)
    await tracer.flush()
    #expect([tracer.exportedSpans, tracer.droppedSpans] == [2, 3])
  }

  @Test("a batch that the exporter holds counts against the queue's limit")
  func heldBatch() async throws {
    let tracer = Tracer(try #require(try settings(["BSP_MAX_QUEUE_SIZE": "2"])), seed: 1) { 0 }
    for name in ["a", "b"] { tracer.start(name, parent: nil).end() }
    #expect(await tracer.nextBatch().count == 2)
    tracer.start("c", parent: nil).end()
    #expect(tracer.droppedSpans == 1)
  }

  @Test("the resource names the replica only if the process has exactly one")
  func resource() throws {
    let tracer = Tracer(try #require(try settings([:])), seed: 1) { 0 }
    tracer.add(NodeID(7))
    #expect(tracer.resource["streamdiff.node"] == .number(7))
    tracer.add(NodeID(8))
    #expect(tracer.resource["streamdiff.node"] == nil)
  }

  @Test(
    "a retry waits as long as the collector asks, within the limit",
    arguments: [
      (503, "7", 0, 7), (429, "4000000000", 0, 300), (502, "soon", 0, 0), (504, "-1", 299, 0),
      (503, "7", 300, nil), (400, "7", 0, nil), (500, "7", 0, nil),
    ] as [(UInt, String, Int, Int64?)])
  func retry(status: UInt, header: String, elapsed: Int, seconds: Int64?) {
    var retry = ExportRetry()
    var random = SplitMix64(seed: 1)
    let failure = ExportFailure(httpStatus: status, retryAfter: header)
    let pause = retry.pause(after: failure, elapsed: .seconds(elapsed), using: &random)
    #expect(pause?.components.seconds == seconds)
  }

  @Test(
    "only the general endpoint gets the path of traces",
    arguments: [
      ("ENDPOINT", "http://a:4318/\r\n", "a 4318 /v1/traces"),
      ("ENDPOINT", "https://a/otlp", "a 443 /otlp/v1/traces"),
      ("ENDPOINT", "http://[::1]", "::1 80 /v1/traces"), ("TRACES_ENDPOINT", "http://b:1/in", "b 1 /in"),
    ])
  func endpoints(name: String, url: String, expected: String) throws {
    let endpoint = try #require(try settings(["EXPORTER_OTLP_\(name)": url])).endpoint
    #expect("\(endpoint.host) \(endpoint.port) \(endpoint.path)" == expected)
  }

  @Test(
    "tracing can be off",
    arguments: [["EXPORTER_OTLP_ENDPOINT": ""], ["SDK_DISABLED": "TRUE"], ["TRACES_EXPORTER": "none"]])
  func off(variables: [String: String]) throws { #expect(try settings(variables) == nil) }

  @Test(
    "an error names its variable and shows no credentials",
    arguments: [
      ("EXPORTER_OTLP_ENDPOINT", "http://me:secret@a:1"), ("EXPORTER_OTLP_HEADERS", "a=secret%0d%0ab: c"),
      ("BSP_MAX_QUEUE_SIZE", "0"), ("TRACES_SAMPLER", "sometimes"), ("RESOURCE_ATTRIBUTES", "a=%f"),
    ])
  func invalid(name: String, value: String) throws {
    let error = try #require(throws: TracingSettings.Invalid.self) { try settings([name: value]) }
    #expect(error.description.hasPrefix("OTEL_\(name)") && !error.description.contains("secret"))
  }
}
