import DequeModule
import Synchronization

/// Starts spans, and queues the ended ones for an exporter. A full queue drops spans: no caller waits for a collector.
package final class Tracer: Sendable {
  private struct Queue {
    var spans: Deque<SpanRecord> = []
    /// Spans that were ever queued.
    var accepted = 0
    /// Of those, the ones that were exported, and the ones whose export failed.
    var exported = 0
    var failed = 0
    var overflowed = 0
    /// Spans up to this count leave without waiting for a full batch.
    var due = 0
    /// Export attempts that got no response.
    var unanswered = 0

    var settled: Int { exported + failed }
  }

  private static let installed = AtomicLazyReference<Tracer>()
  /// Every call asks for the tracer, and loading `installed` looks up generic metadata.
  private static let isInstalled = Atomic<Bool>(false)
  /// The tracer of this process; `nil` while tracing is off.
  package static var shared: Tracer? { isInstalled.load(ordering: .acquiring) ? installed.load() : nil }

  /// Nanoseconds since 1970.
  let now: @Sendable () -> UInt64
  private let settings: TracingSettings
  /// The system's generator would cost a system call per request.
  private let random: Mutex<SplitMix64>
  private let queue = AsyncCondition(Queue())
  private let nodes = Mutex<Set<NodeID>>([])

  package init(_ settings: TracingSettings, seed: UInt64, now: @escaping @Sendable () -> UInt64) {
    self.settings = settings
    self.now = now
    random = Mutex(SplitMix64(seed: seed))
  }

  /// - Returns: `false` if the process already has a tracer.
  package func install() -> Bool {
    defer { Self.isInstalled.store(true, ordering: .releasing) }
    return Self.installed.storeIfNil(self) === self
  }

  /// Records that this process runs a replica.
  package func add(_ node: NodeID) { nodes.withLock { _ = $0.insert(node) } }

  /// The attributes that describe this process. They name its replica, unless it runs several.
  package var resource: [String: SpanValue] {
    var resource = settings.resource.mapValues(SpanValue.string)
    if let node = nodes.withLock({ $0.count == 1 ? $0.first : nil }), resource["streamdiff.node"] == nil {
      resource["streamdiff.node"] = .number(node.rawValue)
    }
    return resource
  }

  package var exportedSpans: UInt64 { UInt64(queue.withLock { $0.exported }) }
  package var droppedSpans: UInt64 { UInt64(queue.withLock { $0.failed + $0.overflowed }) }

  package func report(to report: inout StatusReport) {
    report.add(.counter("spans_exported", "Spans that the OTLP collector accepted."), exportedSpans)
    report.add(
      .counter("spans_dropped", "Spans lost to a full queue, a failed export or a rejection."), droppedSpans)
  }

  /// Draws the IDs of a new span, and decides whether it is sampled.
  package func context(under parent: TraceContext?) -> TraceContext {
    var context = random.withLock { random in
      let trace = parent?.trace ?? TraceID(high: random.next(), low: random.next())
      return TraceContext(trace: trace, span: max(1, random.next()), isSampled: false)
    }
    context.isSampled = settings.sampler.samples(context.trace, parent: parent)
    context.state = parent?.state ?? ""
    return context
  }

  /// - Parameter context: the result of `context(under:)`, if the caller has asked for it.
  package func start(
    _ name: String, kind: SpanRecord.Kind = .local, parent: TraceContext?, context: TraceContext? = nil
  ) -> TraceSpan {
    let context = context ?? self.context(under: parent)
    return TraceSpan(
      SpanRecord(name: name, kind: kind, context: context, parent: parent?.span, start: now()), tracer: self)
  }

  func enqueue(_ span: SpanRecord) {
    queue.update { queue in
      // The batch that the exporter holds counts too.
      guard queue.accepted - queue.settled < settings.queueSize else { return queue.overflowed += 1 }
      queue.spans.append(span)
      queue.accepted += 1
    }
  }

  /// Waits for a full batch or a flush. The exporter calls `finished` before it takes another.
  package func nextBatch() async -> [SpanRecord] {
    await queue.wait { [size = settings.batchSize] queue in
      guard queue.spans.count >= size || queue.due > queue.settled else { return nil }
      let batch = Array(queue.spans.prefix(size))
      queue.spans.removeFirst(batch.count)
      return batch
    }
  }

  package func finished(exported: Int, failed: Int) {
    queue.update { queue in
      queue.exported += exported
      queue.failed += failed
    }
  }

  package func attemptWentUnanswered() { queue.update { $0.unanswered += 1 } }

  /// Returns when the exporter has dealt with all spans that have ended so far, or the task is cancelled. It also returns
  /// after two attempts without a response, so that an absent collector does not delay the end of every command.
  package func flush() async {
    let (due, unanswered) = queue.update { queue in
      queue.due = queue.accepted
      return (queue.due, queue.unanswered + 2)
    }
    _ = try? await queue.waitUnlessCancelled { $0.settled >= due || $0.unanswered >= unanswered ? true : nil }
  }
}
