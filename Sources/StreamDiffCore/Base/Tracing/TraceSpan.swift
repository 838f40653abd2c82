import Synchronization

package enum SpanValue: Hashable, Sendable {
  case string(String)
  case number(UInt64)
}

/// What is exported of a span. Times are nanoseconds since 1970.
package struct SpanRecord: Sendable {
  /// The raw values are those of OTLP.
  package enum Kind: Int32, Sendable { case local = 1, server, client }

  package let name: String
  package let kind: Kind
  package let context: TraceContext
  package let parent: UInt64?
  package let start: UInt64
  package var end: UInt64 = 0
  package var attributes: [(key: String, value: SpanValue)] = []
  package var failure: String?
}

/// A timed operation in an OpenTelemetry trace. A span that never ends is not exported.
package final class TraceSpan: Sendable {
  private static let maximumTextBytes = 512
  private static let usualAttributes = 6

  @TaskLocal private static var active: TraceSpan?

  /// The span in which this task runs. A task that outlives its span belongs to no trace.
  package static var current: TraceSpan? {
    guard Tracer.shared != nil, let active, active.record.withLock({ $0 != nil }) else { return nil }
    return active
  }

  package let context: TraceContext
  private let tracer: Tracer
  /// `nil` after the end.
  private let record: Mutex<SpanRecord?>

  init(_ record: SpanRecord, tracer: Tracer) {
    context = record.context
    self.tracer = tracer
    self.record = Mutex(record)
  }

  /// Runs `body` in a child of the current span, or in a new trace. Calls and proposals that it makes become children.
  package static func run<Value>(
    _ name: String, _ attributes: [String: SpanValue] = [:], parent: TraceContext? = nil,
    isolation: isolated (any Actor)? = #isolation, _ body: () async throws -> Value
  ) async rethrows -> Value {
    guard let span = Tracer.shared?.start(name, parent: parent ?? current?.context) else {
      return try await body()
    }
    for (key, value) in attributes { span.set(key, value) }
    defer { span.end() }
    do {
      return try await $active.withValue(span, operation: body)
    } catch {
      span.end(failure: "\(error)")
      throw error
    }
  }

  /// Makes `span` current in `body`, and in the tasks that `body` starts.
  package static func within<Value>(_ span: TraceSpan?, _ body: () -> Value) -> Value {
    span == nil ? body() : $active.withValue(span, operation: body)
  }

  package func child(_ name: String, kind: SpanRecord.Kind = .local) -> TraceSpan {
    tracer.start(name, kind: kind, parent: context)
  }

  package func set(_ key: String, _ value: SpanValue) {
    guard context.isSampled else { return }
    let bounded = if case .string(let text) = value { SpanValue.string(Self.shortened(text)) } else { value }
    record.withLock { record in
      record?.attributes.reserveCapacity(Self.usualAttributes)
      record?.attributes.removeAll { $0.key == key }
      record?.attributes.append((key, bounded))
    }
  }

  /// Only the first call has an effect.
  package func end(failure: String? = nil) {
    guard var ended = record.withLock({ $0.take() }), context.isSampled else { return }
    ended.end = max(ended.start, tracer.now())
    ended.failure = failure.map(Self.shortened)
    tracer.enqueue(ended)
  }

  private static func shortened(_ text: String) -> String {
    text.utf8.count <= maximumTextBytes
      ? text : String(decoding: text.utf8.prefix(maximumTextBytes), as: UTF8.self)
  }
}
