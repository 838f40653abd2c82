/// What a receiver asks for beyond the operations of a comparison. Older senders ignore it.
package struct PullRequest: Hashable, Sendable {
  /// The sender lists the changes of the first round (`ChangeOutline`) before it sends any of them.
  package var wantsOutline: Bool
  /// The sender may send patches that start at the receiver's root, instead of comparing.
  package var takesPatches: Bool
  /// The sender ends the session after its last chunk, without waiting for the result of the seal.
  package var isSingleRound: Bool
  /// The receiver decodes patches with dense frames, as every receiver of this release does.
  package var takesDenseFrames: Bool

  package init(wantsOutline: Bool, takesPatches: Bool, isSingleRound: Bool, takesDenseFrames: Bool = true) {
    self.wantsOutline = wantsOutline
    self.takesPatches = takesPatches
    self.isSingleRound = isSingleRound
    self.takesDenseFrames = takesDenseFrames
  }
}

/// A sender's response to a `PullRequest`.
package struct PullResponse: Hashable, Sendable {
  package var isArchive: Bool
  /// The sizes in bytes of the patches that follow, in their order. Empty if the sender compares.
  package var patchSizes: [UInt64]

  package init(isArchive: Bool, patchSizes: [UInt64] = []) {
    self.isArchive = isArchive
    self.patchSizes = patchSizes
  }
}
