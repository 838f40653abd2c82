/// Decides when an encoding has its turn, and whether it is still needed.
///
/// Encodings start in the order of their arrival plus a handicap. The handicap is bounded, so later arrivals pass an encoding
/// only for a limited time.
///
/// A job for which no receiver waits runs alone, and pauses while the processors are busy. It does not lower its
/// thread's priority, because raising that again needs privileges.
package struct QueuedEncoding: Sendable {
  package enum Purpose: CaseIterable, Sendable {
    /// A receiver has asked for the patch.
    case request
    /// The machines of a channel that has moved are about to ask.
    case channel
    /// The followers of the newest version are about to ask.
    case newestVersion
    /// The patch is for later receivers. The job may have the last views of its contents.
    case history
  }

  /// The version to which the patch leads. Until it has been looked up, and without versions, it counts as present.
  package struct Target: Sendable {
    package let isOnChannel: Bool
    package let isNewest: Bool

    package init(isOnChannel: Bool = true, isNewest: Bool = true) {
      self.isOnChannel = isOnChannel
      self.isNewest = isNewest
    }
  }

  /// Each megabyte adds a tenth of a second, up to this handicap.
  private static let longestSizeHandicap: Duration = .seconds(60)
  private static let bytesPerMillisecond: Int = 10_000
  /// The handicap of a patch to a version that no follower is heading for.
  private static let formerVersionHandicap: Duration = .seconds(180)

  package let lane: EncodingLane
  private var isAwaited: Bool
  private let turn: Duration

  /// - Parameter putBytes: `nil` until the job has compared its contents.
  package init(lane: EncodingLane, arrival: Duration, putBytes: Int?, target: Target, isAwaited: Bool) {
    self.lane = lane
    self.isAwaited = isAwaited
    guard isAwaited else {
      turn = arrival + Self.longestSizeHandicap + Self.formerVersionHandicap
      return
    }
    var handicap = min(Self.longestSizeHandicap, .milliseconds((putBytes ?? 0) / Self.bytesPerMillisecond))
    if !target.isOnChannel, !target.isNewest { handicap += Self.formerVersionHandicap }
    turn = arrival + handicap
  }

  /// The indices of the encodings that start now, in their order.
  package static func starting(among waiting: [Self], beside running: [EncodingLane]) -> [Int] {
    var lanes = running
    var started: [Int] = []
    for index in waiting.indices.sorted(by: { waiting[$0].turn < waiting[$1].turn }) {
      let encoding = waiting[index]
      guard encoding.lane.mayStart(isAwaited: encoding.isAwaited, beside: lanes) else { continue }
      lanes.append(encoding.lane)
      started.append(index)
    }
    return started
  }

  /// Whether an encoding that has just learned its size continues in the lane for that size. If not, it waits again.
  /// - Parameter running: the lanes of the other running encodings.
  package func mayContinue(before waiting: [Self], beside running: [EncodingLane]) -> Bool {
    // Work in the background needs an idle server only to start.
    var own = self
    own.isAwaited = true
    return Self.starting(among: [own] + waiting.filter(\.isAwaited), beside: running).contains(0)
  }

  /// Whether a waiting encoding stays in the queue.
  /// - Parameter hasReceiver: whether a receiver is waiting for this very patch.
  package static func isNeeded(for purpose: Purpose, target: Target, hasReceiver: Bool) -> Bool {
    if hasReceiver { return true }
    switch purpose {
    case .request: return false
    case .channel: return target.isOnChannel
    case .newestVersion: return target.isNewest
    case .history: return true
    }
  }
}
