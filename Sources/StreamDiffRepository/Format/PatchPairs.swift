extension [RepositoryManifest.Patch] {
  /// The patches that a reader fetches: one for each change of the root.
  ///
  /// Releases 0.6.0 to 0.9.0 may list two entries for a change. The second one is a larger patch, which release 0.5.0 decodes.
  /// The first one has the parts of the smaller patch, and then repeats those of the second, so that release 0.5.0 never
  /// chooses it.
  var preferred: [RepositoryManifest.Patch] {
    var patches: [RepositoryManifest.Patch] = []
    for patch in self {
      if let previous = patches.last, previous.endsWithParts(of: patch) {
        patches[patches.count - 1].parts.removeLast(patch.parts.count)
      } else {
        patches.append(patch)
      }
    }
    return patches
  }
}

extension RepositoryManifest.Patch {
  /// Whether this is the first entry of a pair, and `second` is the other one.
  fileprivate func endsWithParts(of second: Self) -> Bool {
    guard second.changesRoot, from == second.from, to == second.to else { return false }
    return parts.count > second.parts.count && parts.suffix(second.parts.count).elementsEqual(second.parts)
  }
}
