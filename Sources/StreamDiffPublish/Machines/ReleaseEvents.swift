package import StreamDiffCore

/// The inputs and outputs of the machine.
extension ReleaseMachine {
  package typealias Version = VersionLog.Version

  package enum Goal: Hashable, Sendable {
    case publish(via: VersionTag?)
    /// - Parameter approved: the version that `from` must name.
    case promote(from: VersionTag, approved: UInt64?)
    /// - Parameter to: `nil` for the last good version.
    case rollback(to: VersionSelector?, condition: TagChange.Condition)

    /// The channel whose machines must run the version first.
    package var canaries: VersionTag? {
      switch self {
      case .publish(let via): via
      case .promote(let from, _): from
      case .rollback: nil
      }
    }

    package var isRollback: Bool { if case .rollback = self { true } else { false } }
    package var pushes: Bool { if case .publish = self { true } else { false } }
  }

  /// A move that takes effect only if the channel is still as it was read.
  package struct Move: Hashable, Sendable {
    package enum Kind: Sendable {
      case ordinary
      /// A return to the previous version, which every server records as a rollback.
      case rollback
      case skippingRollback
    }

    package let channel: VersionTag
    package let version: UInt64
    package let kind: Kind
    package let condition: TagChange.Condition
    package let readIndex: LogIndex
    package let pacing: Pacing?
  }

  package enum Action: Hashable, Sendable {
    /// Read the positions of these channels, in one round trip with the keyspace's reports if those are wanted.
    case read([VersionTag], withReports: Bool)
    /// List the machines of a channel as `RolloutGate` needs them, without waiting.
    case survey(VersionTag)
    /// Publish the source as a version, and move no tag.
    case push(Baseline)
    /// Run the deletion guard on two retained versions.
    case compare(from: Version, to: Version)
    case tag(VersionTag, version: UInt64)
    case untag(VersionTag)
    case move(Move)
    /// Ask when the channel got its version, by the server's `Lineage`.
    case readNaming(VersionTag)
    /// Create this mark by a recorded move, in place of any earlier one.
    case renew(ChannelMark)
    /// Ask these machines of a channel to try its version again.
    case retry([String], on: VersionTag)
    /// Wait until `FleetWait` is over for this channel, or the job's timeout.
    case awaitFleet(VersionTag)
    /// Wait while this return is halted, at most for the job's timeout.
    indirect case awaitReturn(BatchRollout)
    /// Wait while this rollout is in progress. Answer `done` if it is the job's own, and the user has declined to wait.
    indirect case watch(BatchRollout, isOwn: Bool)
    /// The channel has its version. Wait for its machines, unless the user has declined that for the last channel.
    indirect case wait(Stage, RolloutGate.Goal)
    case finish(Outcome)
  }

  package enum Event: Sendable {
    /// - Parameter reports: `nil` if they were not wanted, or the server has not given them.
    case read([ChannelPosition], reports: RolloutStatus?)
    /// Has no status if the keyspace does not exist yet.
    case surveyed(RolloutStatus?)
    /// Has no version after a dry run.
    case pushed(Version?)
    case moved(ChannelPosition)
    /// Has no lineage if the server reports none.
    case named(Lineage?)
    /// Has the last state that the driver has seen.
    case watched(BatchRollout)
    /// Has no gate if the driver has not waited.
    case waited(RolloutGate?, hasChannelMoved: Bool)
    case done
    case failed(Fault)
  }

  package enum Fault: Sendable {
    /// The action has had no effect, and another client's change may be the reason.
    case rejected
    /// The answer was lost.
    case unknown
    /// Reading again would not help.
    case fatal
  }

  package enum Outcome: Hashable, Sendable {
    /// The last channel has its version, or a dry run is over. The wait has a result of its own.
    case done
    case refused(ReleaseRefusal)
    /// The driver's error is the result.
    case failed
  }

  /// What a release has done to one channel.
  package struct Stage: Hashable, Sendable {
    package enum Change: Hashable, Sendable {
      case moved
      /// The channel had this content already.
      case unchanged
      /// Another job has moved the channel to a higher number.
      case overtaken(by: UInt64)
      /// The version is the channel's candidate.
      case rollingOut
      /// The candidate's rollout has ended with the channel on this other version.
      case dropped(for: UInt64?)
    }

    package let channel: VersionTag
    package internal(set) var version: Version
    package internal(set) var change: Change
    /// What the channel named before.
    package let previous: UInt64?
    /// Whether the channel has only moved to another number for the same content, so that there is nothing to undo.
    var keepsContent: Bool = false
    /// The earlier rollback from this content.
    package internal(set) var withdrawal: VersionLog.Move?
    /// The last good version, if no tag could be set to retain it.
    package internal(set) var unretained: UInt64?
    /// After a rollback, what it has skipped.
    package internal(set) var rollback: RollbackTarget?
    /// After a rollback, the other channels that still have the withdrawn content.
    package internal(set) var channelsLeft: [VersionTag] = []
    /// If the channel is new and has no machines, the channels that have some. Its name may be mistyped.
    package internal(set) var followedInstead: [String] = []
    /// The last known state of the rollout in which the machines switch.
    package internal(set) var rollout: BatchRollout?
    /// The rollout that this job has ended, as it was before.
    package internal(set) var ended: BatchRollout?

    /// Whether a machine on which the version fails is about to go back from it.
    package var isForward: Bool { version.number > previous ?? 0 }
    package var hasReachedChannel: Bool { change != .rollingOut && !isHalted }

    /// Whether the remaining machines will not switch to the version.
    package var isHalted: Bool {
      if case .dropped = change { true } else { rollout?.isHalted == true }
    }
  }
}

/// Why a release has left its channel alone.
package enum ReleaseRefusal: Hashable, Sendable {
  case noChannel(VersionTag)
  case noVersion(VersionSelector)
  case noCanary(VersionTag)
  case silentCanaries([String], on: VersionTag)
  case canariesFailed(UInt64)
  /// - Parameter by: `nil` if the channel was removed.
  case rolledBackMeanwhile(VersionTag, version: UInt64, by: VersionLog.Move?)
  case movedMeanwhile(version: UInt64)
  /// The return from the channel's candidate stays halted, and this version is not its fix.
  case haltedReturn(VersionTag, version: UInt64)
  case tooManyTags(TagTable.Limit)
  case unexpectedVersion(VersionTag, expected: TagChange.Condition, found: UInt64?)
  case older(UInt64, than: UInt64)
  case withdrawn(UInt64, by: VersionLog.Move)
  case alreadyRolledBack(to: UInt64)
  /// The version has just failed, and the user has not said how many machines may try it again.
  case haltedRollback(to: UInt64)
  case alreadyDropped(UInt64, for: UInt64)
  /// The candidate is dropped already, but some machines still run it.
  indirect case notReturned(UnfinishedReturn)
  /// The machines are on their way from a halted return to this version.
  case unfinishedFix(UInt64)
  case neverMoved
  case noGoodVersion
  /// These machines hold the channel's version back, which has no rollout in which they could take turns.
  case holding([String], on: VersionTag)
  /// These are all machines of the channel, and none has reported during the timeout.
  case silentFleet([String], on: VersionTag)
  case tooFewMachines(Int, expected: Int)
  /// None of these machines can wait for its turn.
  case noTurns([String], on: VersionTag)
  /// Other clients have interfered with every attempt.
  case contended
}
