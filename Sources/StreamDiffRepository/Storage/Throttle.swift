package import StreamDiffCore
import Synchronization

/// Limits the bytes per second of all requests to a store together, in both directions.
package final class Throttle: Sendable {
  /// A smaller transfer does not wait, so that a writer can renew its turn during a slow upload.
  static let exemptBytes = 128

  private let state = Mutex<(rate: ByteRate?, paidUntil: ContinuousClock.Instant)>((nil, .now))

  /// `nil` for no limit.
  package var rate: ByteRate? {
    get { state.withLock { $0.rate } }
    set { state.withLock { $0.rate = newValue } }
  }

  /// - Returns: when these bytes, and all earlier ones, are within the rate.
  func charge(_ bytes: Int) -> ContinuousClock.Instant {
    state.withLock { state in
      guard let rate = state.rate else { return .now }
      state.paidUntil = max(state.paidUntil, .now) + .seconds(Double(bytes) / Double(rate.bytesPerSecond))
      return state.paidUntil
    }
  }

  func wait(for bytes: Int) async throws {
    guard rate != nil, bytes > Self.exemptBytes else { return }
    try await Task.sleep(until: charge(bytes))
  }
}
