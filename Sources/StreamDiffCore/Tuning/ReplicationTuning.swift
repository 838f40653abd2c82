extension TuningTable {
  /// The settings with which a leader sends appends to `peer`.
  ///
  /// A server-wide `rate-max` protects commits from transfers, so it must not slow the commits themselves. Only one
  /// that is set for this peer applies. Settings for a peer apply only if the group knows that member by its IP
  /// address.
  package func replicationSettings(for peer: TuningPeer?) -> AdaptationSettings {
    var result = settings(for: peer)
    let isCapped = peer != nil && settings(setFor: peer).contains { $0.name == Tunable.rateMax.rawValue }
    if !isCapped { result.rateMax = nil }
    return result
  }
}

extension Limits {
  /// The range of the limit on unacknowledged bytes of entries for one follower, before compression.
  package static var appendBytesInFlight: ClosedRange<Int> { AppendFlight.byteLimits }
}
