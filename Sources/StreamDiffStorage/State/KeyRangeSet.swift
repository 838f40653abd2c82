package import StreamDiffCore

/// A union of key ranges.
package struct KeyRangeSet: Sendable {
  /// In key order. No two overlap or touch.
  package private(set) var ranges: [KeyRange] = []

  package init() {}

  /// The parts of `range` that the set lacks, in key order.
  package func gaps(in range: KeyRange) -> [KeyRange] {
    var gaps: [KeyRange] = []
    var rest = range
    for present in ranges[firstIndex(reaching: range.lower)...] {
      guard range.reaches(present.lower) else { break }
      let gap = KeyRange(from: rest.lower, to: present.lower)
      if !gap.isEmpty { gaps.append(gap) }
      guard let upper = present.upper else { return gaps }
      rest.lower = upper
    }
    return rest.isEmpty ? gaps : gaps + [rest]
  }

  /// Does nothing if the set would then have more than `limit` ranges.
  package mutating func insert(_ range: KeyRange, limit: Int = .max) {
    var merged = range
    let start = firstIndex(reaching: range.lower)
    var end = start
    while end < ranges.count, merged.reaches(ranges[end].lower) {
      if KeyOrder.precedes(ranges[end].lower, merged.lower) { merged.lower = ranges[end].lower }
      if ranges[end].reaches(merged.upper) { merged.upper = ranges[end].upper }
      end += 1
    }
    guard end > start || ranges.count < limit else { return }
    ranges.replaceSubrange(start..<end, with: CollectionOfOne(merged))
  }

  private func firstIndex(reaching key: [UInt8]) -> Int { ranges.partitioningIndex { $0.reaches(key) } }
}

extension KeyRange {
  /// Whether the range ends at or after `bound`, where `nil` is the end of all keys.
  fileprivate func reaches(_ bound: [UInt8]?) -> Bool {
    guard let upper else { return true }
    guard let bound else { return false }
    return !KeyOrder.precedes(upper, bound)
  }
}
