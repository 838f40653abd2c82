import StreamDiffCore

/// Tells a mirror's source which deadlines have passed, for the count of deletions. It follows the target's clock, so that
/// keys which a wrong clock of the source expires early count as deleted.
struct MirrorClock: Sendable {
  /// The source's clock may be ahead by this much. It also covers the time that the target's reading took to arrive.
  private static let tolerance = Duration.seconds(60)

  private let target: KeyDeadline?
  private let readAt = ContinuousClock.now

  /// - Parameter target: the time that the target has just reported; `nil` if it has not.
  init(target: KeyDeadline?) { self.target = target }

  var now: KeyDeadline {
    target.map { min(.now, $0 + (readAt.duration(to: .now) + Self.tolerance)) } ?? .now
  }
}
