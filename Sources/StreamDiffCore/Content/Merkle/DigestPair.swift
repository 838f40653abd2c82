/// The records that two contents have for one key. At least one of them is present.
package struct DigestPair: Sendable {
  package let key: [UInt8]
  package let left: DigestRecord?
  package let right: DigestRecord?

  /// One step of a merge: removes the records with the lowest key from two sorted lists.
  /// - Returns: `nil` if both lists are empty.
  package init?(takingFrom left: inout ArraySlice<DigestRecord>, _ right: inout ArraySlice<DigestRecord>) {
    guard var key = left.first?.key ?? right.first?.key else { return nil }
    if let other = right.first?.key, KeyOrder.precedes(other, key) { key = other }
    self.key = key
    self.left = left.first?.key == key ? left.popFirst() : nil
    self.right = right.first?.key == key ? right.popFirst() : nil
  }

  package var differs: Bool { left?.digest != right?.digest }
}
