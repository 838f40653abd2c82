/// Computes the flow-control window that a stream needs, from the bytes that its reader takes in one round trip.
///
/// It counts consumed bytes and not arrived ones, so a stream whose reader is slow keeps a small window.
package struct WindowGrowth: Sendable {
  /// Round trips that a window covers. Data behind a lost segment waits for two or three of them, and the rate must have room to
  /// rise.
  private static let roundTrips: Double = 4
  /// Bytes between two readings of the clock.
  private static let stepBytes: Int = 128 << 10
  /// The PINGs with which a receiver measures its connection.
  package static let pings: UInt64 = 3
  /// Bytes that arrive before each of them. A gRPC server closes the connection after PINGs between which it has sent nothing.
  package static let bytesPerPing: Int = 128 << 10
  /// From this round trip on, the socket's receive buffer follows the window.
  package static let longLink: Duration = .milliseconds(50)

  private var start: Duration?
  private var bytes: Int = 0
  private var uncheckedBytes: Int = 0

  package init() {}

  /// - Returns: whether to call `neededBytes` now.
  package mutating func consumed(_ count: Int) -> Bool {
    bytes += count
    uncheckedBytes += count
    guard uncheckedBytes >= Self.stepBytes else { return false }
    uncheckedBytes = 0
    return true
  }

  /// - Returns: `nil` until a round trip has passed since the last result.
  package mutating func neededBytes(roundTrip: Duration, now: Duration) -> Int? {
    if let start, now - start < max(roundTrip, .milliseconds(20)) { return nil }
    defer {
      start = now
      bytes = 0
    }
    return start.map { Int(min(1e12, Self.roundTrips * Double(bytes) * (roundTrip / (now - $0)))) }
  }

  /// Whether the shortest of `count` PINGs shows a distance. Over a local socket it may have waited for a processor instead.
  /// - Parameter socket: the kernel's shortest round trip, which ends at a proxy.
  package static func isDistance(_ ping: Duration, of count: UInt64, socket: Duration) -> Bool {
    socket >= .milliseconds(1) || count >= pings && ping >= .milliseconds(20)
  }
}
