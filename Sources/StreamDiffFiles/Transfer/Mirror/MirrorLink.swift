import StreamDiffCore

/// What the calls of one mirror process share.
final class MirrorLink: Sendable {
  struct State {
    /// Whether a call has attached the target. Later ones act only if this process still holds it.
    var hasAttached: Bool = false
    /// `nil` before the first complete round.
    var sourceIndex: LogIndex?
    /// The source as of the last complete round.
    var origin: MirrorOrigin?
    /// The target's first snapshot from before an accepted loss.
    var snapshot: LogIndex?
    /// The subjects whose first complete round may overwrite writes.
    var mayLose: Set<MirrorPlan.Subject> = []
    /// Makes a call that follows end after its next complete round.
    var yields: Bool = false
    /// Whether the target's ledger may lack something of the source's.
    var isLedgerDue: Bool = true
  }

  let keyspace: KeyspaceName
  let source: StreamDiffClient
  let target: StreamDiffClient
  let options: MirrorOptions
  let meter: SyncMeter
  let client: SessionID = .random()
  let state: AsyncCondition<State> = AsyncCondition(State())
  private let began: ContinuousClock.Instant = .now
  private let sentBefore: UInt64
  private let receivedBefore: UInt64

  init(
    _ keyspace: KeyspaceName, from source: StreamDiffClient, to target: StreamDiffClient,
    options: MirrorOptions, meter: SyncMeter
  ) {
    self.keyspace = keyspace
    self.source = source
    self.target = target
    self.options = options
    self.meter = meter
    sentBefore = target.bytesSent
    receivedBefore = target.bytesReceived
  }

  /// Sets the figures that count from the start of the process.
  func addTotals(to result: inout MirrorResult) {
    result.bytesSent = target.bytesSent - sentBefore
    result.bytesReceived = target.bytesReceived - receivedBefore
    result.seconds = began.duration(to: .now).seconds
    result.snapshot = state.withLock(\.snapshot)
  }
}
