package import StreamDiffCore

/// The time of day on a store's primaries, by which they expire keys.
package struct StoreClock: Hashable, Sendable {
  /// The skew above which a key's life differs noticeably between the two sides.
  package static let tolerance = CutoverLimits.maximumSkew

  package let earliest: KeyDeadline
  /// A key that was absent before this reading, and whose deadline is later, did not expire.
  package let latest: KeyDeadline
  /// How far the store is at least ahead of this machine, or behind it if negative. The worst primary counts.
  package let skew: Duration

  /// - Parameters:
  ///   - times: what each primary answered; not empty.
  ///   - asked: this machine's time before the requests.
  ///   - answered: this machine's time after the replies. A slow reply is therefore no skew.
  package init(times: [KeyDeadline], asked: KeyDeadline, answered: KeyDeadline) {
    earliest = times.min() ?? asked
    latest = times.max() ?? asked
    let (ahead, behind) = (max(latest - answered, .zero), max(asked - earliest, .zero))
    skew = ahead >= behind ? ahead : .zero - behind
  }

  /// - Returns: `nil` if the skew is within `tolerance`.
  package func skewProblem(of store: StoreAddress) -> String? {
    let isAhead = skew > .zero
    let amount = isAhead ? skew : .zero - skew
    guard amount > Self.tolerance else { return nil }
    return
      "the clock of \(store) is \(TimeSpan(amount)) \(isAhead ? "ahead" : "behind"), so it expires keys too "
      + "\(isAhead ? "early" : "late"); synchronize the clocks"
  }
}
