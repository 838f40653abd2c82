package import StreamDiffCore

/// What DEST holds. Other pulls may change it between two rounds.
package struct SiteState: Hashable, Sendable {
  package var current: SiteTree?
  /// The last tree for which `--exec` has succeeded, even if someone has removed it.
  package var activated: SiteTree?
  package var record: DeploymentRecord = DeploymentRecord()
  /// Where the current tree came from, for a DEST that no unattended follower has used yet.
  package var origin: HistoryTrail?

  package init() {}
}

/// What an idle follower finds in DEST.
package enum SiteAudit: Hashable, Sendable {
  /// - Parameter other: the tree that another pull has switched to.
  case intact(other: SourceOffer?)
  case edited(TreeEdits, other: SourceOffer?)
  case gone
}

/// The result of a `DeploymentAction`.
package enum DeploymentEvent: Sendable {
  /// - Parameter hasTarget: `false` while the tag is missing.
  case resolved(hasTarget: Bool, SourcePosition?, freeBytes: UInt64)
  /// - Parameter isNew: `false` if the current tree is equal to the target.
  case built(isNew: Bool)
  /// The build has skipped entries.
  case skipped(String)
  /// The machine cannot run the version, for this reason.
  case unfit(String)
  case commandFailed(String)
  /// The driver has ended a command, because another version waits.
  case commandInterrupted(String)
  /// The driver has stopped a build or a check after `timeLimit`.
  case overdue
  /// The source has not said whether the target still stands.
  case unanswered
  case switched(to: String)
  /// The driver has switched to a new tree of the channel's last good version.
  case fellBack(to: SiteTree)
  /// The tree to switch to, or to link from, no longer matches its seal.
  case treeEdited(TreeEdits)
  /// There is no such kept tree, or the current one gets no spare copy.
  case treeUnusable
  case nothingFreed
  case done
  case failed(FailureCause, String, freeBytes: UInt64)
}

/// What a driver learns apart from the result of an action.
package enum DeploymentNews: Sendable {
  /// Earlier processes have died. That stands like the failure of a download, and rejects nothing.
  case deaths(MachineReport.Failure)
  case audit(SiteAudit)
  /// A kept tree of this version has the target's content.
  case keptTree(UInt64)
  /// A source without a tag has newer content.
  case overtaken
  /// The deploy file of the content with this root; `nil` if it has none.
  case deployFile([UInt8]?, Digest)
  /// The last lines of a command that has failed.
  case output(String, MachineReport.Failure.Stage, ReleasedContent?)
  case succession(GroupSuccession)
  case warning(DestinationWarnings.Finding)
}

/// How a machine returns to the content of its activated tree.
package enum WayBack: Hashable, Sendable {
  /// Switch to the activated tree if nothing is in doubt, or else link a new tree from it.
  case link
  /// Switch to the activated tree itself, which needs no disk space.
  case keptTree
  /// Pull the content by its root into a new tree.
  case fetch
  /// Switch to the activated tree despite its edits.
  case editedTree
}

/// What the driver of a `DeploymentMachine` has to do next.
package enum DeploymentAction: Hashable, Sendable {
  /// Ask the source for its target, and pass the target's content to `offered`.
  case resolve
  /// Stop early once `isObsolete` holds, and answer `done`. The same applies to `delay`.
  case build(forbidsLoss: Bool)
  /// Take a kept tree that is equal to the target in place of a new one, for which the disk has no space.
  case reuseKeptTree
  /// Take a kept tree of the target although it was edited. This is the last resort of a rollback.
  case reuseEditedTree
  /// Delete what the `HoldLifts` of the target name. Answer `done` only if that is anything.
  case freeSpace
  case check
  case delay(Duration)
  /// Wait while `awaitsTurn` holds, or until `isObsolete` does.
  case awaitTurn
  /// Read the tag, and pass any answer to `observed`. Without a tag, note `overtaken` if the source has newer content.
  case confirm
  /// Repeat `confirm` on a new connection, because a firewall may have dropped the idle one.
  case confirmAgain
  /// Run the command on the next tree, and let nothing but its timeout end it.
  case migrate
  /// Remove the next tree, whose version is withdrawn.
  case discard
  /// Leave the next tree as the base for a newer version.
  case giveWay
  /// Check the seal of the tree, and switch to it.
  case switchTree
  /// Run the command on the current tree, and mark that tree as activated if it succeeds, unless `isOnTrial` holds.
  case exec
  /// Mark the current tree as activated, because its trial is over.
  case approve
  case goBack(WayBack)
  /// Pull, check and switch to what `ChannelPosition.fallback` gives. Answer `treeUnusable` if that is nothing.
  case fallBack
  case prune(previous: String?)
  /// Link a spare copy of the current tree, so that the next build need not. No answer fails the round.
  case prepare
  case finish(RoundOutcome)

  var phase: RoundPhase {
    switch self {
    case .resolve: .resolving
    case .build: .transferring
    case .awaitTurn: .awaitingTurn
    case .finish(let outcome): .finished(outcome)
    default: .other
    }
  }

  var command: AttemptRecord.Command? {
    switch self {
    // The record of 0.10.0 has no place for another command.
    case .check, .migrate: .check
    case .exec: .exec
    default: nil
    }
  }
}
