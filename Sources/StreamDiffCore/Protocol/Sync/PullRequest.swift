/// What a receiver asks for beyond the operations of a comparison.
package struct PullRequest: Hashable, Sendable {
  /// The sender lists the changes of the first round (`ChangeOutline`) before it sends any of them.
  package var wantsOutline: Bool
  /// The sender may send patches that start at the receiver's root, instead of comparing.
  package var takesPatches: Bool
  /// The sender ends the session after its last chunk, without waiting for the result of the seal.
  package var isSingleRound: Bool
  /// The sender may send empty patch messages before its hello.
  package var takesSignsOfLife: Bool = true
  /// The patches may start at another root than the receiver's, and leave out the paths that it excludes or lacks.
  package var takesPartialPatches: Bool = false
  /// The sender may send `PatchQuestion`s before its hello.
  package var answersQuestions: Bool = false
  /// The root of the entire keyspace at the receiver's last complete pull.
  package var lastRoot: Digest?
  /// The receiver still has exactly what that pull left, and excludes the same paths.
  package var isIntact: Bool = false
  /// The part of some patches that the receiver has already.
  package var received: PatchPosition?
  /// No person waits for this pull, so a late patch is better than a comparison.
  package var follows: Bool = false
  /// The free disk space of an empty receiver that takes a `FirstCopy` as a patch; otherwise 0.
  package var firstCopyRoom: UInt64 = 0
  /// Why the receiver takes no patches in this call.
  package var fallback: Fallback?

  package init(wantsOutline: Bool, takesPatches: Bool, isSingleRound: Bool) {
    self.wantsOutline = wantsOutline
    self.takesPatches = takesPatches
    self.isSingleRound = isSingleRound
  }
}

/// A place in the bytes of patches in a row.
package struct PatchPosition: Hashable, Sendable {
  /// Identifies all those bytes.
  package var patches: Digest
  package var offset: UInt64

  package init(patches: Digest, offset: UInt64) { (self.patches, self.offset) = (patches, offset) }

  /// Where a sender starts for a receiver that has `received`.
  package init(in patches: Digest, of byteCount: Int, after received: PatchPosition?) {
    let offset = received?.patches == patches ? received?.offset ?? 0 : 0
    self.init(patches: patches, offset: offset <= byteCount ? offset : 0)
  }
}

/// A sender's response to a `PullRequest`.
package struct PullResponse: Hashable, Sendable {
  package var isArchive: Bool
  /// The sizes in bytes of the patches that follow, in their order. Empty if the sender compares.
  package var patchSizes: [UInt64]
  /// The roots in the headers of the patches are not the receiver's, and the patches may not bring every change.
  package var isPartial: Bool = false
  /// The first byte that follows; `nil` if the patches follow in full, and the receiver cannot resume them.
  package var start: PatchPosition?
  /// The root of the entire keyspace, if the hello has that of a part.
  package var completeRoot: Digest?
  /// Why there are no patches, or why they leave out files that the receiver needs.
  package var fallback: Fallback?

  package init(isArchive: Bool, patchSizes: [UInt64] = []) {
    self.isArchive = isArchive
    self.patchSizes = patchSizes
  }
}
