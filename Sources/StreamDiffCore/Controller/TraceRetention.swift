/// Decides which traces of a directory to keep: the newest, as many as fit.
///
/// Each trace has a limit of its own, so that one long session leaves room for others. To make room, finished traces
/// are removed first, the oldest first; then the oldest of those still being written.
public struct TraceRetention: Sendable {
  public struct Limits: Sendable {
    /// Maximum of all traces together.
    public var bytes: Int
    /// Maximum of one trace.
    public var traceBytes: Int
    /// Size that a trace counts at least: it bounds the number of traces, however small they are.
    public var leastBytes: Int

    public init(bytes: Int, traceBytes: Int, leastBytes: Int) {
      (self.bytes, self.traceBytes, self.leastBytes) = (bytes, traceBytes, leastBytes)
    }
  }

  public enum Outcome: Hashable, Sendable {
    /// There is room once these traces are removed.
    case granted(removing: [String])
    /// The trace has reached its limit.
    case full
    /// The trace was removed to make room for others.
    case removed
  }

  private struct Trace {
    var name: String
    var bytes: Int
    var isWritten: Bool
  }

  private let limits: Limits
  /// Oldest first.
  private var traces: [Trace] = []
  private var total = 0

  public init(_ limits: Limits) { self.limits = limits }

  /// Adds a finished trace of an earlier run. Call it in order, the oldest first.
  public mutating func adopt(_ name: String, bytes: Int) {
    traces.append(Trace(name: name, bytes: bytes, isWritten: false))
    total += cost(bytes)
  }

  /// Adds a new trace.
  /// - Returns: the traces to remove before it is written.
  public mutating func begin(_ name: String) -> [String] {
    traces.append(Trace(name: name, bytes: 0, isWritten: true))
    total += cost(0)
    return makeRoom()
  }

  public mutating func write(_ bytes: Int, to name: String) -> Outcome {
    // Traces still being written are among the last.
    guard let index = traces.lastIndex(where: { $0.name == name }) else { return .removed }
    let before = traces[index].bytes
    guard bytes <= limits.traceBytes - before else { return .full }
    traces[index].bytes += bytes
    total += cost(before + bytes) - cost(before)
    return .granted(removing: makeRoom())
  }

  /// Marks a trace as finished.
  public mutating func end(_ name: String) {
    guard let index = traces.lastIndex(where: { $0.name == name }) else { return }
    traces[index].isWritten = false
  }

  private func cost(_ bytes: Int) -> Int { max(bytes, limits.leastBytes) }

  private mutating func makeRoom() -> [String] {
    var removed: [String] = []
    while total > limits.bytes, !traces.isEmpty {
      let trace = traces.remove(at: traces.firstIndex { !$0.isWritten } ?? 0)
      total -= cost(trace.bytes)
      removed.append(trace.name)
    }
    return removed
  }
}
