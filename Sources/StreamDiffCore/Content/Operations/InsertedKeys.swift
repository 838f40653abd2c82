extension EncodedOperations {
  /// From this many keys on, one search of their range is cheaper than a lookup of each.
  private static let bulkInsertions = 16

  /// The bounds of the leading operations that expect absent keys in ascending order, as those of a first push do;
  /// `nil` if there are few.
  var insertedKeys: (first: [UInt8], last: [UInt8])? {
    guard count >= Self.bulkInsertions else { return nil }
    var first = 0..<0
    var last = 0..<0
    var length = 0
    unsafe bytes.withUnsafeBytes { bytes in
      for operation in self {
        guard case .absent = operation.expectation,
          unsafe KeyOrder.precedes(.init(rebasing: bytes[last]), .init(rebasing: bytes[operation.key]))
        else { return }
        if length == 0 { first = operation.key }
        last = operation.key
        length += 1
      }
    }
    return length >= Self.bulkInsertions ? (Array(bytes[first]), Array(bytes[last])) : nil
  }
}
