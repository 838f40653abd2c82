/// Suspends signatures where they do find matches, but too few for the time that they take. `DeltaYield` handles content
/// without any matches.
struct DeltaPause: Sendable {
  /// Weak matches in a row that start the first pause, and each later one, in bytes searched.
  private static let trialBytes = (first: 4 << 20, later: 1 << 20)
  /// New values in the first pause. That is more than the batches whose signatures are already requested.
  private static let firstBytes = 32 << 20
  private static let growth = 8
  private static let longestBytes = 1 << 31

  private var weakBytes = 0
  /// The searched bytes of the batches that have paid since the last pause began.
  private var strongBytes = 0
  private var firstWeakBase = 0
  private var nextBytes = Self.firstBytes
  private var remainingBytes = 0
  /// The only base that the pause concerns. The first pause spares other files, if one file alone has caused it.
  private var onlyBase: Int?

  /// Takes the results of a batch with matches.
  /// - Parameter leastShare: the share of the searched bytes that must match.
  /// - Returns: whether the batch has reached that share.
  mutating func record(_ matches: [DeltaYield.Match], leastShare: Double) -> Bool {
    let bytes = matches.reduce(0) { $0 + $1.bytes }
    guard Double(matches.reduce(0) { $0 + $1.reusedBytes }) < leastShare * Double(bytes) else {
      (weakBytes, strongBytes) = (0, strongBytes + bytes)
      // The content has changed its character, so a later pause is a first one again.
      if strongBytes >= Self.trialBytes.later { nextBytes = Self.firstBytes }
      return true
    }
    guard let first = matches.first?.base, let last = matches.last?.base, !applies(to: first) else {
      return false
    }
    if weakBytes == 0 { firstWeakBase = first }
    weakBytes += bytes
    let isFirst = nextBytes == Self.firstBytes
    guard weakBytes >= (isFirst ? Self.trialBytes.first : Self.trialBytes.later) else { return false }
    onlyBase = isFirst && firstWeakBase == last ? last : nil
    (weakBytes, strongBytes, remainingBytes) = (0, 0, nextBytes)
    nextBytes = min(Self.longestBytes, Self.growth * nextBytes)
    return false
  }

  /// Counts a new value against the pause.
  /// - Returns: whether the value travels whole.
  mutating func skips(_ bytes: Int, base: Int) -> Bool {
    defer { remainingBytes = max(0, remainingBytes - bytes) }
    return applies(to: base)
  }

  private func applies(to base: Int) -> Bool { remainingBytes > 0 && (onlyBase ?? base) == base }
}
