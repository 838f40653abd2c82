/// Decides whether a receiver waits for a running encoding, or compares instead.
package struct RootPatchWait: Sendable {
  /// What is known about a receiver.
  package struct Receiver: Hashable, Sendable {
    /// Bytes per second on its link. Until that is measured, 200 Mbit/s are assumed.
    package var linkRate: Double = 25e6
    /// Whether it runs with `--delta always`.
    package var wantsFewestBytes: Bool = false
    /// Whether it follows the keyspace, so that no person waits for it.
    package var follows: Bool = false

    package init() {}

    package init(_ settings: AdaptationSettings, follows: Bool = false) {
      self.follows = follows
      wantsFewestBytes = settings.delta == .always
      if let limit = settings.rateMax?.bytesPerSecond, limit > 0 { linkRate = min(linkRate, Double(limit)) }
    }
  }

  /// The wait that any patch is worth, because a comparison costs traffic too.
  package static let usual: Duration = .seconds(5)
  /// How long a follower waits for any queued patch. A fleet that compares adds to the load of a busy server.
  private static let usualForFollower: Duration = .seconds(30)
  /// Bytes per second of CPU time at which a comparison reads and compresses new content.
  private static let comparisonRate: Double = 100e6
  /// At 100 Mbit/s and below, a second of traffic counts as so many seconds of waiting.
  private static let slowLinkWeight: Double = 4
  /// The time over which the encoder's speed is measured before it counts.
  private static let observation: Duration = .milliseconds(500)

  private var putBytes: Int = 0
  package private(set) var progress: RootPatchProgress = RootPatchProgress()
  /// The part of the time for which the encoder has had a processor. A comparison would get no more.
  private var share: Double = 1
  /// The end of the first frame. The time before it goes into the lists of files, and says nothing about the speed.
  private var first: (time: Duration, content: Int)?

  package init() {}

  package mutating func record(
    _ progress: RootPatchProgress, of putBytes: Int, share: Double = 1, now: Duration
  ) {
    (self.progress, self.putBytes, self.share) = (progress, putBytes, min(1, max(0.01, share)))
    if first == nil, progress.content > 0 { first = (now, progress.content) }
  }

  /// Whether the rest of the encoding probably takes less time than the patch saves. The time already spent does not count.
  package func isWorthwhile(for receiver: Receiver, now: Duration) -> Bool {
    guard let first, progress.content > first.content, now - first.time >= Self.observation else {
      return true
    }
    if receiver.wantsFewestBytes, progress.output <= progress.unaided / 2 { return true }
    let whole = progress.scaled(toContent: putBytes)
    // The first files may be new ones, so a follower waits for as long as the whole patch can still save half.
    if receiver.follows, progress.output <= whole.unaided / 2 { return true }
    let weight = receiver.linkRate < DeltaRule.savingRate ? Self.slowLinkWeight : 1
    let gain =
      Self.usual.seconds + weight * Double(max(0, whole.unaided - whole.output)) / receiver.linkRate
      + Double(putBytes) / (Self.comparisonRate * share)
    let rate = Double(progress.content - first.content) / (now - first.time).seconds
    return Double(putBytes - progress.content) <= rate * gain
  }

  /// Whether to wait for an encoding that has not begun, because others come first.
  /// - Parameters:
  ///   - targetBytes: the size of the new content, which bounds what a comparison sends.
  ///   - measuresLink: whether the link is measured before the receiver gives up. A follower stays if it may be slow.
  package static func isWorthQueueing(
    for receiver: Receiver, targetBytes: Int, waited: Duration, measuresLink: Bool = false
  ) -> Bool {
    if receiver.wantsFewestBytes { return true }
    let transfer = Duration.seconds(Double(targetBytes) / receiver.linkRate)
    guard receiver.follows else { return waited < usual + transfer }
    guard measuresLink, receiver.linkRate >= DeltaRule.savingRate else { return true }
    return waited < usualForFollower + transfer
  }
}
