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
  package var source: any VersionSource
  package let destination: TransferLocation
  package let options: PullOptions
  package let observer: any TransferObserver
  package let reporter: PullReporter?
  /// Its error fails the round.
  let beforeRound: @Sendable () async throws -> Void
  /// Set for a single pull that waits for the lock of its destination.
  package var claim: DestinationClaim?
  let inputKeeper: InputKeeper = InputKeeper()
  let unsavedRecord: PullRecordStore.Memory = PullRecordStore.Memory()
  /// The times of the machine count from here.
  package let start: ContinuousClock.Instant = .now

  package var mode: PullMode { source.following == nil ? .single : .following }
}

extension PullRun {
  package init(of job: PullJob) {
    self.init(options: job.options, follows: job.mode == .following, claim: job.claim)
  }
}

/// How a round has ended.
package struct RoundEnd: Sendable {
  package let source: SourceRound
  /// `nil` if the round had no target.
  package let result: Result<PullResult?, any Error>
  /// `false` if a follower has to repeat the round although the transfer has succeeded, or had no target.
  package var isComplete: Bool = true
  package var needsAnotherRound: Bool = false

  package init(
    source: SourceRound, result: Result<PullResult?, any Error>, isComplete: Bool = true,
    needsAnotherRound: Bool = false
  ) {
    self.source = source
    self.result = result
    self.isComplete = isComplete
    self.needsAnotherRound = needsAnotherRound
  }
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
