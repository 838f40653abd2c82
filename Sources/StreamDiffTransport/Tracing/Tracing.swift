import CLinux
import Glibc
import StreamDiffCore

/// Exports OpenTelemetry traces of the clients and servers in this process.
public enum Tracing {
  /// Starts the exporter if the `OTEL_*` environment variables name a collector. Call it once, before a server starts.
  /// - Parameters:
  ///   - service: the default of `service.name`.
  ///   - warn: told of an invalid variable, which leaves tracing off, and of the first failed export in a row.
  public static func start(
    service: String, version: String? = nil, warn: @escaping @Sendable (String) -> Void
  ) {
    do {
      guard var settings = try TracingSettings(environment: { getenv($0).map { String(cString: $0) } }) else {
        return
      }
      var random = SystemRandomNumberGenerator()
      var defaults = ["service.name": service, "service.instance.id": "\(TraceID(using: &random))"]
      defaults["service.version"] = version
      defaults["host.name"] = hostName
      settings.resource.merge(defaults) { given, _ in given }
      let collector = try CollectorClient(settings)
      let tracer = Tracer(settings, seed: random.next()) { UInt64(clamping: streamdiff_wall_nanoseconds()) }
      guard tracer.install() else { return }
      Task.detached {
        var exporter = SpanExporter(tracer: tracer, collector: collector, warn: warn)
        await exporter.run()
      }
      Task.detached { [delay = settings.delay] in
        while (try? await Task.sleep(for: delay)) != nil { await tracer.flush() }
      }
    } catch {
      warn("tracing is off: \(error)")
    }
  }

  /// Runs `body` in a span. The calls that a client makes in it become part of the same trace.
  /// - Parameter traceparent: the W3C header of a trace to continue. An invalid one is ignored.
  public static func withSpan<Value>(
    _ name: String, traceparent: String? = nil, isolation: isolated (any Actor)? = #isolation,
    _ body: () async throws -> Value
  ) async rethrows -> Value {
    try await TraceSpan.run(name, parent: traceparent.flatMap { TraceContext(traceparent: $0) }, body)
  }

  /// Exports the spans that have ended. Call it before the process exits.
  public static func flush(timeout: Duration = .seconds(2)) async {
    guard let tracer = Tracer.shared else { return }
    _ = try? await withDeadline(.now + timeout) { await tracer.flush() }
  }

  private static var hostName: String {
    var system = utsname()
    uname(&system)
    return withUnsafeBytes(of: system.nodename) { String(decoding: $0.prefix { $0 != 0 }, as: UTF8.self) }
  }
}
