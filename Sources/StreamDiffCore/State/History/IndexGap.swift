extension LogIndex {
  /// JSON readers that use doubles keep integers below this exact.
  private static let exactLimit: UInt64 = 1 << 53
  private static let widestGap: UInt64 = 1 << 44

  /// Whether the log has skipped a gap. No log gets this far entry by entry.
  package var followsRestore: Bool { rawValue >= Self.widestGap / 16 }

  /// The index at which a new history continues a state that ends at this index, as after a restore.
  ///
  /// The former history may have gone on, and so may other restores of the same state. The gap is therefore large and random:
  /// an index of any of them is then before the new log or ahead of it, and a client that presents only an index is refused.
  /// The gap is 2⁴⁰ to 2⁴⁴ + 2⁴⁰. After about 900 restores in a chain it shrinks, to keep the index below 2⁵³.
  package func afterGap(using random: inout some RandomNumberGenerator) -> LogIndex {
    let room = Self.exactLimit - min(rawValue, Self.exactLimit)
    // So close to the limit, a safe gap matters more than exact JSON.
    let width = room < 1 << 32 ? Self.widestGap : min(Self.widestGap, room / 64)
    return self + (width / 16 + UInt64.random(in: 0..<width, using: &random))
  }
}
