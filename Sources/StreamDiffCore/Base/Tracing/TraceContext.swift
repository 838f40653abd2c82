package struct TraceID: RandomID {
  package let high: UInt64
  package let low: UInt64

  package init(high: UInt64, low: UInt64) {
    self.high = high
    self.low = low
  }
}

/// Identifies a span across processes (W3C Trace Context).
package struct TraceContext: Hashable, Sendable {
  package var trace: TraceID
  package var span: UInt64
  package var isSampled: Bool
  /// The `tracestate` header, which is passed on unchanged.
  package var state = ""

  package init(trace: TraceID, span: UInt64, isSampled: Bool) {
    self.trace = trace
    self.span = span
    self.isSampled = isSampled
  }

  /// Reads `version-trace-span-flags`, in 2, 32, 16 and 2 hexadecimal digits. Later versions may add fields.
  /// - Parameter state: dropped unless it is printable ASCII of at most 512 bytes.
  package init?(traceparent: String, state: String? = nil) {
    let fields = traceparent.utf8.split(
      separator: UInt8(ascii: "-"), maxSplits: 4, omittingEmptySubsequences: false)
    guard fields.prefix(4).map(\.count) == [2, 32, 16, 2],
      fields.prefix(4).joined().allSatisfy({ "0123456789abcdef".utf8.contains($0) })
    else { return nil }
    let text = fields.map { Substring($0) }
    guard text[0] != "ff", text[0] != "00" || text.count == 4,
      let trace = TraceID(text[1]), trace != TraceID(high: 0, low: 0),
      let span = UInt64(text[2], radix: 16), span != 0, let flags = UInt8(text[3], radix: 16)
    else { return nil }
    self.init(trace: trace, span: span, isSampled: flags & 1 == 1)
    if let state, state.utf8.count <= 512, state.isHeaderValue { self.state = state.withoutOuterSpace }
  }

  package var traceparent: String {
    let digits = String(span, radix: 16)
    return
      "00-\(trace)-\(String(repeating: "0", count: 16 - digits.count))\(digits)-\(isSampled ? "01" : "00")"
  }
}

/// The trace of a log entry. It travels beside the entry and is never stored.
package struct EntryTrace: Hashable, Sendable {
  package var index: LogIndex
  package var context: TraceContext

  package init(index: LogIndex, context: TraceContext) {
    self.index = index
    self.context = context
  }
}

/// Decides which traces are recorded. Processes with the same ratio decide alike, since only the trace ID counts.
package struct TraceSampler: Hashable, Sendable {
  package var ratio: Double
  /// Whether a caller's decision overrides the ratio.
  package var followsParent: Bool

  package init(ratio: Double = 1, followsParent: Bool = true) {
    self.ratio = ratio
    self.followsParent = followsParent
  }

  package func samples(_ trace: TraceID, parent: TraceContext?) -> Bool {
    if followsParent, let parent { return parent.isSampled }
    // Only the low 56 bits of another program's ID need to be random.
    return trace.low & (1 << 56 - 1) < UInt64(ratio * 0x1p56)
  }
}
