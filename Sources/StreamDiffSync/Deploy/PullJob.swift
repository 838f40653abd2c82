import StreamDiffCore

/// An arrangement of DEST other than a plain copy. A caller gives one to its pull, in `PullOptions.layout`.
package protocol PullLayout: Sendable {
  /// Whether a follower keeps its content and retries after any failure.
  var isUnattended: Bool { get }

  func rounds(for job: PullJob, _ channel: ChannelMemory?) -> any RoundDriver

  /// Where the pull may keep files of its own.
  func stateDirectory(in destination: String) -> String

  /// The name of the channel that the destination has followed. Blocks.
  func savedChannel(in destination: String) -> [UInt8]?
  func save(channel: [UInt8], in destination: String) throws

  /// The path in the keyspace that takes the place of an entry of DEST; `nil` if no version replaces the entry.
  func replacedPath(of entry: [UInt8]) -> [UInt8]?
}

/// What all rounds of a pull share.
package struct PullJob: Sendable {
  var source: any VersionSource
  let destination: TransferLocation
  let options: PullOptions
  let observer: any TransferObserver
  let reporter: PullReporter?
  /// Its error fails the round.
  let beforeRound: @Sendable () async throws -> Void
  /// Set for a single pull that waits for the lock of its destination.
  let claim: DestinationClaim?
  let inputKeeper: InputKeeper = InputKeeper()
  let unsavedRecord: PullRecordStore.Memory = PullRecordStore.Memory()
  /// The times of the machine count from here.
  let start: ContinuousClock.Instant = .now

  var mode: PullMode { source.following == nil ? .single : .following }
}

extension PullRun {
  init(of job: PullJob) { self.init(options: job.options, follows: job.mode == .following, claim: job.claim) }
}

/// How a round has ended.
package struct RoundEnd: Sendable {
  let source: SourceRound
  /// `nil` if the round had no target.
  let result: Result<PullResult?, any Error>
  /// `false` if a follower has to repeat the round although the transfer has succeeded, or had no target.
  var isComplete: Bool = true
  var needsAnotherRound: Bool = false
}

/// Runs the rounds of one kind of pull. `PullDriver` decides when.
package protocol RoundDriver: Sendable {
  /// - Throws: only if the task is cancelled, or the options are invalid.
  func runRound(_ run: PullRun) async throws -> RoundEnd

  /// Makes the next round try content that has failed.
  func retry()

  /// Whether another pull has released a hold, and thereby accepted the deletions so far.
  func hasLostHold() async -> Bool

  /// Runs a follower's `rounds`, and what it does before, beside and after them.
  func follow(_ following: Following, _ rounds: @escaping @Sendable () async throws -> Void) async throws

  /// Looks after the destination between two rounds, and returns if that gives a reason for another one.
  /// - Parameter isIncomplete: whether the last round has to be repeated.
  func idle(isIncomplete: Bool) async throws
}
