/// Collects the keys that change at a mirror's source, and decides how each round finds its operations.
///
/// A round takes the changed keys from the log. It compares Merkle trees instead for the first copy, if the log does
/// not reach back far enough, if the roots differed after the previous round, or if too many keys have changed. An idle
/// mirror still runs rounds, so that its position stays within the source's log.
package struct MirrorBacklog: Sendable {
  package enum Round: Hashable, Sendable {
    /// At most these keys have changed. They are sorted.
    case keys([[UInt8]])
    /// The history is continuous, but too many keys have changed to list them.
    case overflow
    /// A part of the history is unknown, so the deletion guard applies.
    case gap
  }

  /// The memory of a key beside its bytes.
  private static let overhead = 96

  private let capacity: Int
  /// For each key, an index at or after its last change.
  private var keys: [[UInt8]: LogIndex] = [:]
  private var bytes = 0
  private var overflowedThrough = LogIndex.zero
  private var lostThrough = LogIndex.zero

  /// - Parameter capacity: the memory limit in bytes.
  package init(capacity: Int = 16 << 20) { self.capacity = capacity }

  package func hasWork(after position: LogIndex) -> Bool {
    !keys.isEmpty || position < max(overflowedThrough, lostThrough)
  }

  package mutating func touch(_ key: [UInt8], at index: LogIndex) {
    if keys.updateValue(index, forKey: key) == nil { bytes += key.count + Self.overhead }
    guard bytes > capacity else { return }
    keys = [:]
    bytes = 0
    overflowedThrough = index
  }

  /// Notes that changes up to this index may have been missed.
  package mutating func lose(through index: LogIndex) { lostThrough = index }

  /// Plans the round from `position` to `end`. All changes up to `end` must have been reported.
  package mutating func takeRound(after position: LogIndex, through end: LogIndex) -> Round {
    let touched = Array(keys.keys)
    // A key that changed after `end` may also have changed before, so it belongs to this round and to the next.
    keys = keys.filter { $0.value > end }
    bytes = keys.keys.reduce(0) { $0 + $1.count + Self.overhead }
    if position < lostThrough { return .gap }
    return position < overflowedThrough ? .overflow : .keys(touched.sorted { KeyOrder.precedes($0, $1) })
  }
}

extension PlannedOperation {
  /// The net effect on sorted `keys`, given their records at the two ends of a log range.
  /// - Parameter before: `nil` if the receiver may hold any version of these keys.
  package static func netEffect(on keys: [[UInt8]], before: [DigestRecord]?, after: [DigestRecord]) -> [Self]
  {
    var old = (before ?? [])[...]
    var new = after[...]
    return keys.compactMap { key in
      let was = old.first?.key == key ? old.removeFirst().digest : nil
      let now = new.first?.key == key ? new.removeFirst() : nil
      let change: Change = now.map { .put(valueBytes: $0.valueBytes) } ?? .delete
      guard before != nil else { return Self(key: key, change: change, expectation: .any) }
      return was == now?.digest
        ? nil : Self(key: key, change: change, expectation: was.map { .digest($0) } ?? .absent)
    }
  }
}
