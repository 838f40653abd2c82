package import StreamDiffCore

/// The choices of the side that sends operations.
package struct SenderOptions: RoleOptions {
  package var common: SyncOptions
  package var rules: PlanRules = PlanRules()
  package var controller: ControllerOptions = ControllerOptions()
  /// Name of this writer of the keyspace, for other pushes.
  package var writer: String = ""
  /// Replaces what the receiver has, even if another writer has changed it meanwhile.
  package var overwrites: Bool = false
  /// What a push asks of a versioned keyspace. Without it, such a keyspace refuses the session.
  package var publish: PublishRequest?
  /// That of a directory that is pushed or mirrored.
  package var topMode: TopMode?
  /// See `PushOptions.keptBack`. A repository records it together with the version.
  package var keptBack: [String] = []
  /// What the receiver has asked for, if this side follows it.
  package var pullRequest: PullRequest?
  /// See `SyncSender.Configuration.greetsFirst`.
  var greetsFirst: Bool = false
  /// In a session on `NAME@deadlines`: the source of `NAME`. The session leaves all other keys alone.
  var deadlinesOwner: (any SyncContent)?

  // MARK: What replaces the first comparison

  /// Operations in key order.
  package var knownChanges: [PlannedOperation]?
  /// A copy of what the receiver probably has. If so, the session sends a patch.
  package var base: PushBase?
  /// Also replaces the source's tree.
  package var feed: OperationFeed?

  // MARK: Encoding

  /// The number of the version from which a release may reuse files. See `PushPlan.Delivery.approved`.
  package var donor: UInt64?
  /// Sends a file's new pieces in file order even where no codec or delta gains from it.
  package var keepsFileOrder: Bool = false
  /// See `ChangeList.hasOwnLayout`.
  package var hasOwnLayout: Bool = false
  /// A fixed size of block hashes. Tests provoke collisions with it.
  package var blockHashBytes: Int?

  // MARK: Events

  /// Called with the receiver's log index at which a round compares. Its operations replace what was there then.
  package var onCompare: (@Sendable (LogIndex) -> Void)?
  /// Called with the operations about to be sent, as they are found. A key may come again in a later round, if another
  /// writer has changed it meanwhile.
  package var onPlan: (@Sendable (_ round: Int, _ operations: [PlannedOperation]) -> Void)?
  /// With `deadlinesOwner`: called before `onPlan` with the operations that set a deadline which has passed.
  var onDue: (@Sendable ([PlannedOperation]) -> Void)?
  /// Called with each batch of operations before it is sent, which is after the deletion guard has passed.
  package var onSend: (@Sendable ([PlannedOperation]) -> Void)?
  /// Called before all that may publish: the last chunk of a round, the last frame of a patch, and a hello that continues a
  /// draft. An error ends the session.
  package var beforeSeal: (@Sendable () async throws -> Void)?

  package init(_ common: SyncOptions) { self.common = common }
}

/// What a sender's controller shares with other sessions, and where it reports.
package struct ControllerOptions: Sendable {
  /// Shares the sending rate among all sessions that have the same governor.
  package var governor: SendGovernor = SendGovernor()
  /// Reports a congestion control that was set for this side and that the system refuses.
  package var refusals: CongestionRefusals?
  /// Called with every input and decision of the controller.
  package var trace: AdaptationTrace?
  /// What earlier sessions with the receiver's host have found.
  package var knownLink: KnownLink?
  /// A controller that outlives the session (`SessionSeries`).
  package var shared: SenderAdaptation?
}

extension SenderOptions {
  /// What every hello of a sender says about the session and its content.
  package func configuration(sending source: some SyncContent) -> SyncSender.Configuration {
    var configuration = SyncSender.Configuration(
      keyspace: self.keyspace, kind: self.kind, session: self.session, tree: source.tree)
    configuration.index = source.index
    configuration.pushState = source.pushState
    return configuration
  }
}
