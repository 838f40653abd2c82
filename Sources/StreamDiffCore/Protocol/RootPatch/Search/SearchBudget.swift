/// Decides when a patch's encoder searches the whole base for moved content, and how much of the base it reads for that.
///
/// The search is paid for by *missed* bytes: output for which the encoder's first guess of the old content has saved little.
/// An encoding without misses therefore builds no index, and one with a few builds a sparse one.
package struct SearchBudget: Sendable {
  /// The bytes of the base that one missed byte pays for.
  private static let bytesPerMiss: Int = 32
  /// Listing one entry of the base costs about as much as indexing so many bytes.
  private static let bytesPerEntry: Int = 64
  private static let leastBytes: Int = 128 << 10
  /// A frame that spends less outside its runs has not missed anything.
  private static let leastMissedBytes: Int = 8 << 10

  private let newBytes: Int
  private let baseEntries: Int
  private var missedBytes: Int = 0

  /// - Returns: `nil` if the change is too small beside the base to pay for any search.
  package init?(newBytes: Int, baseEntries: Int) {
    (self.newBytes, self.baseEntries) = (newBytes, baseEntries)
    guard paysForListing(newBytes) else { return nil }
  }

  /// Takes the result of one frame.
  /// - Parameters:
  ///   - rest: the bytes outside the frame's runs, and their size in the frame.
  ///   - hasRuns: false for a zstd frame, and for aligned code.
  ///   - weight: the number of frames for which this one stands.
  /// - Returns: whether the frame has missed content.
  package mutating func note(
    rest: (plain: Int, packed: Int), hasRuns: Bool = true, of frame: RootPatchProgress, weight: Int = 1
  ) -> Bool {
    // Edited text always has some new parts, and compressing its frame again takes long.
    guard hasRuns || 3 * rest.packed > frame.unaided else { return false }
    guard rest.packed >= Self.leastMissedBytes, 2 * rest.packed * frame.content > rest.plain * frame.unaided
    else { return false }
    missedBytes += rest.packed * weight
    return true
  }

  /// Whether the misses so far pay for listing the files of the base.
  package var paysForIndex: Bool { paysForListing(allowance) }

  /// The distance between indexed pieces that the misses so far pay for. It is a power of two.
  /// - Parameter current: that of the present index. Each refinement lists the base again, so small ones are put off.
  package func spacing(inBaseOf bytes: Int, current: Int?) -> Int {
    let spacing = Self.spacing(bytes, allowance: allowance)
    guard let current else { return spacing }
    return 4 * spacing <= current || spacing == leastSpacing(inBaseOf: bytes)
      ? min(spacing, current) : current
  }

  /// The distance if all new content is missed.
  package func leastSpacing(inBaseOf bytes: Int) -> Int { Self.spacing(bytes, allowance: newBytes) }

  private var allowance: Int { min(newBytes, Self.bytesPerMiss * missedBytes) }

  private func paysForListing(_ bytes: Int) -> Bool {
    bytes >= max(Self.leastBytes, Self.bytesPerEntry * baseEntries)
  }

  private static func spacing(_ bytes: Int, allowance: Int) -> Int {
    // A base that is slightly larger than the new content is still indexed in full.
    let limit = max(1, min(allowance + allowance / 8, SimilarityIndex.coveredBytes))
    var spacing = 1
    while bytes / spacing > limit { spacing *= 2 }
    return spacing
  }
}
