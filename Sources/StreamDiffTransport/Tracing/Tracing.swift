import CLinux
import Glibc
import StreamDiffCore

/// Exports OpenTelemetry traces of the clients and servers in this process.
public enum Tracing {
  private static let retryPause = Duration.seconds(1)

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
      settings.resource.merge(defaults) { given, _ in given }
      let collector = try CollectorClient(settings)
      let tracer = Tracer(settings, seed: random.next()) { UInt64(clamping: streamdiff_wall_nanoseconds()) }
      guard tracer.install() else { return }
      Task.detached { await export(from: tracer, to: collector, warn: warn) }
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

  private static func export(from tracer: Tracer, to collector: CollectorClient, warn: (String) -> Void) async
  {
    var isFailing = false
    while true {
      let batch = await tracer.nextBatch()
      do {
        let rejected = min(try await collector.export(batch), batch.count)
        tracer.finished(exported: batch.count - rejected, failed: rejected)
        isFailing = false
      } catch {
        if !isFailing {
          let reason = printable(
            (collector.refusal.map { "TLS: \($0) (a cleartext endpoint begins with http://)" } ?? "\(error)")
              .utf8.prefix(500))
          warn("dropping spans: the export to \(collector.settings.endpoint.authority) failed: \(reason)")
        }
        isFailing = true
        tracer.finished(exported: 0, failed: batch.count)
        try? await Task.sleep(for: retryPause)
      }
    }
  }
}
