/// The patches of a manifest for one change of a root: one for every reader, and perhaps a smaller one that release 0.5.0
/// cannot decode.
///
/// That release refuses further fields, and chooses the entry with the fewest bytes. The entry of the smaller patch therefore
/// ends with the parts of the common one, whose entry follows. Release 0.5.0 never chooses it, but verifies and keeps its objects.
struct PatchStep: Sendable {
  let common: RepositoryManifest.Patch
  /// Empty if there is only one patch.
  var smallerParts: [ObjectReference] = []

  var smallest: RepositoryManifest.Patch { smallerParts.isEmpty ? common : patch(of: smallerParts) }

  /// What the manifest lists.
  var entries: [RepositoryManifest.Patch] {
    smallerParts.isEmpty ? [common] : [patch(of: smallerParts + common.parts), common]
  }

  private func patch(of parts: [ObjectReference]) -> RepositoryManifest.Patch {
    RepositoryManifest.Patch(from: common.from, to: common.to, parts: parts)
  }
}

extension [RepositoryManifest.Patch] {
  /// Groups the entries of a manifest.
  var steps: [PatchStep] {
    var steps: [PatchStep] = []
    for patch in self {
      let previous = steps.last?.common
      let pair = PatchStep(common: patch, smallerParts: previous?.parts.dropLast(patch.parts.count) ?? [])
      if patch.changesRoot, pair.entries == [previous, patch] {
        steps[steps.count - 1] = pair
      } else {
        steps.append(PatchStep(common: patch))
      }
    }
    return steps
  }
}
