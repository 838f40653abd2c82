import CLinux
import NIOCore
import StreamDiffCore
import StreamDiffWire
import Synchronization

/// Limits the bytes by which the windows of all streams together have grown. A process has one, for the connections that it
/// accepts and those that it makes.
///
/// A peer that delays its PINGs can use up the budget, which leaves the other streams with their initial windows.
package final class WindowBudget: Sendable {
  package static let process: WindowBudget = WindowBudget(bytes: 112 << 20)

  package let bytes: Int
  private let granted: Mutex<Int> = Mutex(0)

  package init(bytes: Int) { self.bytes = bytes }

  package var grantedBytes: Int { granted.withLock { $0 } }

  /// Bytes of a budget, which return to it when this is released.
  fileprivate final class Grant {
    private let budget: WindowBudget
    private(set) var bytes: Int = 0

    init(of budget: WindowBudget) { self.budget = budget }

    deinit { budget.granted.withLock { [bytes] in $0 -= bytes } }

    /// Takes as much of the difference as the budget has left.
    func raise(to wanted: Int) {
      let missing = wanted - bytes
      bytes += budget.granted.withLock { [limit = budget.bytes] granted in
        let share = max(0, min(missing, limit - granted))
        granted += share
        return share
      }
    }
  }
}

/// The flow-control window of one call.
struct ReceiveWindow {
  fileprivate var growth = WindowGrowth()
  fileprivate var grant: WindowBudget.Grant?
}

extension HTTP2Connection {
  /// The kernel tunes the buffer by the bytes that are read, and falls behind while they wait for a lost segment. BBR would take
  /// that for the link's limit, and then needs minutes to find the real one.
  private func enlargeReceiveBuffer(to bytes: Int) {
    guard socketSample?.link.minRTT ?? .zero >= WindowGrowth.longLink else { return }
    _ = withSocket { streamdiff_enlarge_receive_buffer($0, CInt(clamping: bytes)) }
  }

  func measureDistance(afterReceiving bytes: Int) {
    guard roundTrips.latest?.number ?? 0 < WindowGrowth.pings else { return }
    let wasSmall = roundTrips.latest == nil && unmeasuredBytes < ConnectionController.bulkBytes
    unmeasuredBytes += bytes
    if wasSmall, unmeasuredBytes >= ConnectionController.bulkBytes {
      enlargeReceiveBuffer(to: session.initialStreamWindow)
    }
    guard unmeasuredBytes >= WindowGrowth.bytesPerPing else { return }
    unmeasuredBytes = 0
    measureRoundTrip(isUrgent: true)
  }

  /// Lets the peer send as much again as the reader has taken, and more if the link needs a larger window.
  func returnCredit(_ bytes: Int, on stream: StreamID, _ window: inout ReceiveWindow) {
    session.consumed(bytes, on: stream)
    guard window.growth.consumed(bytes), let ping = roundTrips.shortest,
      let needed = window.growth.neededBytes(roundTrip: ping, now: .uptime)
    else { return }
    let wanted = min(needed, limits.largestStreamWindow) - session.initialStreamWindow
    guard wanted > window.grant?.bytes ?? 0,
      WindowGrowth.isDistance(
        ping, of: roundTrips.latest?.number ?? 0, socket: socketSample?.link.minRTT ?? .zero)
    else { return }
    let grant = window.grant ?? WindowBudget.Grant(of: limits.windowBudget)
    grant.raise(to: wanted)
    window.grant = grant
    session.widenWindow(of: stream, by: grant.bytes)
    enlargeReceiveBuffer(to: session.initialStreamWindow + grant.bytes)
  }
}
