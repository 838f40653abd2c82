/// A sender's offer to replace the first comparison of a push by a patch.
///
/// The receiver plans the operations of that round, so the offer has those choices of the push that shape them. The sender
/// checks the deletion guard itself, before it sends the patch.
package struct PatchOffer: Hashable, Sendable {
  /// The root at which the patch starts. It ends at the sender's root.
  package var base: Digest
  /// Entries that only the receiver has stay.
  package var keepsExtra = false
  /// Entries that only the receiver has stay, unless the source needs their names.
  package var sparesOthers = false
  /// Operations replace what another writer has changed meanwhile.
  package var overwrites = false
  /// If the receiver has other content, the sender can ask which files it has, and patch only those.
  package var mayBePartial: Bool = false
  /// If the receiver retains the base as an earlier version, the sender can patch against that.
  package var mayUseVersion: Bool = false
  /// See `RootPatch.isRough`.
  package var isRough: Bool = false

  package init(base: Digest) { self.base = base }
}

extension Hello {
  /// Whether the receiver that says this hello can accept the offer in a sender's hello.
  package func canTakePatch(from sender: Hello) -> Bool {
    guard let offer = sender.patchOffer, let target = sender.root, !sender.isCompareOnly, !keyspace.isHidden
    else { return false }
    // A patch has no deadlines.
    return (isAtBase(of: offer) || retainsBase || offer.mayBePartial && kind == .directory) && target != root
      && entries > 0
      && deadlines == nil && !sender.carriesDeadlines
  }

  /// Whether the receiver that says this hello takes a whole patch. A resumed draft has passed the deletion guard against
  /// other content.
  package func isAtBase(of offer: PatchOffer) -> Bool { offer.base == root && draft != .resumed }
}
