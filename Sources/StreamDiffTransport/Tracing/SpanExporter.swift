import StreamDiffCore

/// Takes batches from a tracer and sends them to the collector, one at a time.
struct SpanExporter {
  /// The pause after a dropped batch, so that a collector that refuses everything gets few requests.
  private static let pauseAfterDrop = Duration.seconds(1)

  private let tracer: Tracer
  private let collector: CollectorClient
  private let warn: @Sendable (String) -> Void
  /// The warnings since the last successful export. Each is given once.
  private var warned: Set<String> = []

  init(tracer: Tracer, collector: CollectorClient, warn: @escaping @Sendable (String) -> Void) {
    self.tracer = tracer
    self.collector = collector
    self.warn = warn
  }

  mutating func run() async {
    while true {
      let batch = await tracer.nextBatch()
      let accepted = await send(batch)
      tracer.finished(exported: accepted ?? 0, failed: batch.count - (accepted ?? 0))
      if accepted == nil { try? await Task.sleep(for: Self.pauseAfterDrop) }
    }
  }

  /// - Returns: how many spans the collector accepted, or `nil` if the export failed and must not be retried.
  private mutating func send(_ batch: [SpanRecord]) async -> Int? {
    let start = ContinuousClock.now
    var retry = ExportRetry()
    var random = SystemRandomNumberGenerator()
    while true {
      do {
        let rejected = try await collector.export(batch, resource: tracer.resource)
        warned = []
        return max(0, batch.count - rejected)
      } catch {
        guard let pause = retry.pause(after: error, elapsed: .now - start, using: &random) else {
          report("dropping spans", because: error)
          return nil
        }
        report("retrying, and dropping spans if the queue fills or the process ends", because: error)
        if error.kind == .unanswered { tracer.attemptWentUnanswered() }
        try? await Task.sleep(for: pause)
      }
    }
  }

  private mutating func report(_ consequence: String, because failure: ExportFailure) {
    guard warned.insert(consequence).inserted else { return }
    let reason = printable(failure.reason.utf8.prefix(500))
    warn("\(consequence): the export to \(collector.settings.endpoint.authority) failed: \(reason)")
  }
}
