/// Encodes a batch as patches for followers. It splits the batch where one patch would occupy a slow link for too long.
package struct PatchedParts: Sendable {
  /// An oversized patch that keeps more than this share of the bytes is dropped instead of being split.
  private static let uselessShare: Double = 0.95

  /// The next part is the last.
  private var pending: [BatchPart]
  private var references: [BaseReference]
  /// The size of the latest patch over that of its operations. It predicts the next one, which saves an encoding in vain.
  package private(set) var share: Double

  /// - Parameter references: the base of the whole batch.
  package init(_ batch: OperationBatch, against references: [BaseReference], share: Double = 0) {
    self.share = share
    pending = [BatchPart(batch)]
    self.references = references
  }

  package var isEmpty: Bool { pending.isEmpty }

  /// Removes the next part. Only the patch of a single operation can exceed `limit`.
  /// - Parameter encode: returns `nil` if the operations have to travel unpatched.
  package mutating func removeFirst(
    limit: Int, encode: (EncodedOperations, [BaseReference]) -> [UInt8]?
  ) -> (part: BatchPart, patch: [UInt8]?) {
    while true {
      let part = pending.removeLast()
      if split(part, limit: limit) { continue }
      let operations = part.batch.operations
      var patch = encode(operations, references)
      share = Double(patch?.count ?? 0) / Double(max(1, part.range.count))
      if split(part, limit: limit) { continue }
      if let bytes = patch?.count, bytes > limit, part.count > 1 { patch = nil }
      if !isEmpty { removeReferences(changedBy: operations) }
      return (part, patch)
    }
  }

  /// - Returns: whether the part was put back in pieces, because its patch would exceed `limit`.
  private mutating func split(_ part: BatchPart, limit: Int) -> Bool {
    let bytes = Int((share * Double(part.range.count)).rounded())
    guard bytes > limit, part.count > 1, share < Self.uselessShare else { return false }
    // The pieces stay well below the limit, so that few have to be split again.
    pending += part.split(into: bytes * 4 / (limit * 3) + 1).reversed()
    return true
  }

  /// A follower may have applied one part before it rebuilds the next.
  private mutating func removeReferences(changedBy operations: EncodedOperations) {
    let keys = Set(operations.map { Array(operations.bytes[$0.key]) })
    let shortKeys = Set(keys.filter { ContentID(key: $0) != nil }.map(ContentID.shortened))
    references.removeAll { ($0.isShort ? shortKeys : keys).contains($0.key) }
  }
}
