/// The appends that one member has not acknowledged, and how many more bytes may follow them.
///
/// The limit only has to keep a long, fast link busy. `BulkWindow` bounds what other writes wait for.
struct AppendFlight: Sendable {
  /// At 1 Gbit/s, these bytes cover round trips from 33 to 270 ms.
  static let byteLimits: ClosedRange<Int> = (4 << 20)...(32 << 20)
  private static let maximumMessages: Int = 1024
  /// The window covers so many of the shortest delays. One keeps the link busy, and the others cover lost packets.
  private static let delays: Int = 3

  private struct Sent {
    let through: LogIndex
    let bytes: Int
    /// The bytes in flight with this append.
    let flight: Int
    let time: Duration?
  }

  private var appends: [Sent] = []
  private var bytes: Int = 0
  private var window = DelayWindow(bytes: byteLimits.lowerBound, within: byteLimits)
  /// The shortest delay since an append was last alone in flight.
  private var leastDelay: Duration?

  var isEmpty: Bool { appends.isEmpty }
  var limit: Int { window.bytes }

  /// The bytes that may be sent now.
  var room: Int { appends.count < Self.maximumMessages ? max(0, limit - bytes) : 0 }

  /// - Parameter now: `nil` if the append's delay is not to be measured.
  mutating func sent(through last: LogIndex, bytes size: Int, now: Duration?) {
    bytes += size
    appends.append(Sent(through: last, bytes: size, flight: bytes, time: now))
  }

  mutating func acknowledged(through last: LogIndex, now: Duration) {
    let count = appends.firstIndex { $0.through > last } ?? appends.count
    for append in appends.prefix(count) {
      bytes -= append.bytes
      guard let time = append.time else { continue }
      let delay = now - time
      let least = append.flight == append.bytes ? delay : min(delay, leastDelay ?? delay)
      leastDelay = least
      guard append.flight * Self.delays > Self.byteLimits.lowerBound else { continue }
      window.acknowledged(
        append.bytes, of: append.flight, after: delay, target: least * Self.delays, now: now)
    }
    appends.removeFirst(count)
  }
}
