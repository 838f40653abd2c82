package import StreamDiffCore

extension PullRoute {
  /// What the driver does next.
  package enum Action: Hashable, Sendable {
    /// Open and read the destination.
    case scan
    /// Open a call, and wait for the source's hello.
    case call(Call)
    /// Read and decode the patches that the hello has announced.
    case receive
    case plan(Evidence)
    /// Let the deletion guard judge the plan, after the route's `clearance`. A refusal ends the pull.
    case judge(Evidence)
    /// Let the call's comparison run to its end, and write what it brings.
    case fetch
    /// Write the decoded patches.
    case write
    case finish(Outcome)

    /// Whether the action needs the open call. The driver leaves the call for any other.
    package var continuesCall: Bool { [.receive, .plan(.outline), .judge(.outline), .fetch].contains(self) }
  }

  /// What a plan is made from.
  package enum Evidence: Hashable, Sendable {
    /// The list of changes that precedes the operations in the open call.
    case outline
    /// The decoded patches, which reach the target.
    case layers
    /// A comparison of the destination, in a call of its own.
    case comparison
    /// A comparison of the deployed tree that the destination will replace.
    case currentTree
  }

  package struct Call: Hashable, Sendable {
    /// The content whose root the hello names.
    package enum Base: Hashable, Sendable {
      case entire
      /// The destination without the files that no pull has written.
      case reduced
    }

    package let base: Base
    /// Whether the pull leaves the call if the source begins to compare.
    package let isOnlyForPatches: Bool
    package var takesPatches: Bool = false
    package var wantsOutline: Bool = false
    package var isSingleRound: Bool = false
  }

  package enum Outcome: Hashable, Sendable {
    /// The roots were equal in the last call or comparison.
    case equal
    case complete
    /// The destination differs from the source after the last round.
    case differs
    /// The source has had another root at each attempt, and each needed its own verdict.
    case unsettled
    case outOfSpace
  }

  /// The result of an action.
  package enum Event: Hashable, Sendable {
    case scanned(Destination)
    case greeted(Greeting)
    /// - Parameters:
    ///   - isWhole: whether the patches reach the target.
    ///   - sharesDisk: false if they take no space in the destination beyond that of the new files.
    case decoded(patches: Int, isWhole: Bool, sharesDisk: Bool = true)
    /// The patches cannot be decoded, or their result cannot be read or written.
    case unusable(PatchFault)
    /// The source has sent operations in place of an outline.
    case outlineMissing
    case planned(ChangePlan.Target, isEqual: Bool)
    case written(Writing)
    /// The connection has broken, and the driver connects again.
    case broken
    /// - Parameter hadPartialFiles: whether an earlier pull's partial files have taken space. They are gone now.
    case outOfSpace(String, hadPartialFiles: Bool)
  }

  package struct Destination: Hashable, Sendable {
    package var hasContent: Bool = false
    /// Whether the guard, or the search for renames, needs a plan before the first write.
    package var needsPlan: Bool = false
    /// Whether it has files that no pull has written, and so a reduced base.
    package var hasForeignFiles: Bool = false
    package var hasPartialFiles: Bool = false
    /// Whether it is a deployment's unfinished next tree, so that the guard counts against the current one.
    package var isScratchTree: Bool = false
    /// Whether it is a deployment's next tree. If the disk is full, the deployment frees space or waits for it, because a
    /// comparison would fetch more and could not reuse the space of the old files either.
    package var isNextTree: Bool = false

    package init() {}
  }

  /// What the source's hello says.
  package struct Greeting: Hashable, Sendable {
    package enum Offer: Hashable, Sendable {
      /// - Parameter isContinued: whether they continue the download of an earlier call of this pull.
      case patches(isContinued: Bool, rest: Fallback?)
      case comparison(Fallback?)
    }

    package let target: ChangePlan.Target
    package let offer: Offer
    /// Whether the source has the root of the call's base, or that of the entire destination.
    package var isAtBase: Bool = false
    package var isAtDestination: Bool = false

    package init(_ target: ChangePlan.Target, _ offer: Offer) {
      self.target = target
      self.offer = offer
    }
  }

  package enum PatchFault: Hashable, Sendable {
    /// The beginning that an earlier pull has saved is damaged. The patches themselves may be fine.
    case damagedBeginning
    /// They change a path that the base leaves out, or cost more than completing the partial files.
    case unsuitable
    /// Another request would not help.
    case lasting(Fallback)
  }

  package enum Writing: Hashable, Sendable {
    case equal
    case reachedTarget
    /// - Parameter isFinal: whether the session has used all its rounds.
    case differs(isFinal: Bool)
  }
}
