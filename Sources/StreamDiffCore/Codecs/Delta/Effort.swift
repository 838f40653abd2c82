/// How much work a sender spends on reusing the receiver's content.
package enum DeltaEffort: Comparable, Sendable {
  case off
  /// Copies whole pieces from the receiver's other paths, which needs no signatures.
  case renames
  /// Also requests signatures, as long as they find matches.
  case whileMatching
  /// Requests signatures for every changed value.
  case full
}

/// How much CPU time an encoder spends on a smaller patch.
package enum PatchEffort: Hashable, Sendable {
  /// For a few receivers that wait behind fast links. Code and archives are aligned once, and deflate streams stay as they are.
  case quick
  case thorough
}
