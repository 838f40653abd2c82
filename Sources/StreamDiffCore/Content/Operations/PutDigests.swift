/// The entry digests of a sequence of puts. It hashes their values together in advance, where that is faster.
package struct PutDigests {
  /// Below this average size of an operation, gathering the values costs more than it saves.
  private static let minimumAverageBytes = 256

  /// The puts that were hashed in advance, each by its `OperationLayout.end`.
  private var ends: [Int] = []
  private var digests: [Digest] = []
  private var position = 0

  package init(of operations: EncodedOperations, skipping skipped: Int = 0) {
    let bytes = operations.bytes.span
    guard operations.count > 1, bytes.count >= operations.count * Self.minimumAverageBytes else { return }
    unsafe bytes.bytes.withUnsafeBytes { bytes in
      var batch = EntryDigestBatch()
      ends.reserveCapacity(operations.count)
      for operation in operations.dropFirst(skipped) where operation.kind == .put {
        let key = unsafe UnsafeRawBufferPointer(rebasing: bytes[operation.key])
        if let digest = Self.verifiedDigest(of: operation, in: operations) {
          unsafe batch.add(key: key.bytes, valueDigest: digest, valueBytes: operation.value.count)
        } else {
          unsafe batch.add(key: key.bytes, value: UnsafeRawBufferPointer(rebasing: bytes[operation.value]))
        }
        ends.append(operation.end)
      }
      digests = batch.finish()
    }
  }

  private static func verifiedDigest(of put: OperationLayout, in operations: EncodedOperations) -> Digest? {
    guard operations.hasVerifiedPieces else { return nil }
    let bytes = operations.bytes.span
    return EncodedOperations.statedDigest(in: bytes.extracting(put.key))
  }

  /// - Parameters:
  ///   - put: one of the operations. The caller asks in their order, and may omit some.
  ///   - bytes: the encoded operations.
  package mutating func digest(of put: OperationLayout, in bytes: Span<UInt8>, using hash: inout SHA256)
    -> Digest
  {
    while position < ends.count, ends[position] < put.end { position += 1 }
    if position < ends.count, ends[position] == put.end { return digests[position] }
    let (key, value) = (bytes.extracting(put.key), bytes.extracting(put.value))
    return unsafe EntryDigest.of(key: key.bytes, value: value.bytes, using: &hash)
  }
}
