package import StreamDiffCore

/// Judges from the two hellos whether a pull is short, so that it need not wait behind long ones (`TransferQueue`).
package enum PullCost {
  /// The most that a short pull is expected to send.
  package static let shortBytes: Int = 4 << 20
  /// The changed paths that a pull without a slot may hold while it looks for a partial patch: about 200 KiB.
  package static let lightPaths: Int = 2048

  /// Guesses the size of a comparison. A wrong guess costs other crowds a part of the reserve.
  /// - Parameter isKnownLarge: an encoder has given up, which it does only on a large change.
  package static func isShort(fromBytes: UInt64, toBytes: Int, isKnownLarge: Bool) -> Bool {
    if toBytes <= shortBytes { return true }
    if isKnownLarge { return false }
    return toBytes - Int(clamping: fromBytes) <= shortBytes
  }
}

/// Bounds the memory of the patches that pulls without a slot are sending, which a cache cannot free meanwhile.
package struct PinnedPatches: Sendable {
  package static let maximumBytes: Int = 64 << 20
  /// Patches up to this size count as a part of their pull's buffers.
  private static let freeBytes: Int = 64 << 10

  private var patches: [Digest: (bytes: Int, pulls: Int)] = [:]
  private var totalBytes = 0

  package init() {}

  /// - Returns: whether the patches fit. If so, the pull must `release` them.
  package mutating func pin(_ identity: Digest, bytes: Int) -> Bool {
    if patches[identity] == nil {
      let counted = bytes > Self.freeBytes ? bytes : 0
      guard totalBytes + counted <= Self.maximumBytes else { return false }
      totalBytes += counted
      patches[identity] = (counted, 0)
    }
    patches[identity]?.pulls += 1
    return true
  }

  package mutating func release(_ identity: Digest) {
    guard let (bytes, pulls) = patches[identity] else { preconditionFailure("these patches are not pinned") }
    patches[identity] = pulls > 1 ? (bytes, pulls - 1) : nil
    if pulls == 1 { totalBytes -= bytes }
  }
}
