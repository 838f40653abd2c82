package import StreamDiffCore

/// A union of key ranges.
package struct KeyRangeSet: Sendable {
  /// In key order. No two overlap or touch.
  package private(set) var ranges: [KeyRange] = []

  package init() {}

  package func contains(_ range: KeyRange) -> Bool {
    let index = firstIndex(reaching: range.lower)
    guard index < ranges.count else { return false }
    return !KeyOrder.precedes(range.lower, ranges[index].lower) && ranges[index].reaches(range.upper)
  }

  package mutating func insert(_ range: KeyRange) {
    var merged = range
    let start = firstIndex(reaching: range.lower)
    var end = start
    while end < ranges.count, merged.reaches(ranges[end].lower) {
      if KeyOrder.precedes(ranges[end].lower, merged.lower) { merged.lower = ranges[end].lower }
      if ranges[end].reaches(merged.upper) { merged.upper = ranges[end].upper }
      end += 1
    }
    ranges.replaceSubrange(start..<end, with: CollectionOfOne(merged))
  }

  private func firstIndex(reaching key: [UInt8]) -> Int {
    var low = 0
    var high = ranges.count
    while low < high {
      let middle = (low + high) / 2
      if ranges[middle].reaches(key) { high = middle } else { low = middle + 1 }
    }
    return low
  }
}

extension KeyRange {
  /// Whether the range ends at or after `bound`, where `nil` is the end of all keys.
  fileprivate func reaches(_ bound: [UInt8]?) -> Bool {
    guard let upper else { return true }
    guard let bound else { return false }
    return !KeyOrder.precedes(upper, bound)
  }
}
