import NIOCore
package import StreamDiffCore
import StreamDiffWire
import Synchronization

/// The durations of unary calls, by method. Only calls of registered methods get here, which bounds the table.
package final class CallLatencies: Sendable {
  private let histograms = Mutex<[String: LatencyHistogram]>([:])
  fileprivate let isEnabled = Atomic(false)

  /// Calls are not timed before this.
  package func enable() { isEnabled.store(true, ordering: .relaxed) }

  package var byPath: [String: LatencyHistogram] { histograms.withLock { $0 } }

  fileprivate func histogram(for path: String) -> LatencyHistogram {
    histograms.withLock { histograms in
      if let known = histograms[path] { return known }
      let new = LatencyHistogram()
      histograms[path] = new
      return new
    }
  }
}

/// Times the calls of one connection. Consecutive calls mostly use one method, so it keeps the last histogram.
struct CallTimer {
  private var path = ""
  private var histogram: LatencyHistogram?

  mutating func ended(_ call: ServerCall, in latencies: CallLatencies) {
    guard latencies.isEnabled.load(ordering: .relaxed), case .unary = call.kind else { return }
    if path != call.head.path {
      path = call.head.path
      histogram = latencies.histogram(for: path)
    }
    histogram?.observe(nanoseconds: (NIODeadline.now() - call.start).nanoseconds)
  }
}
