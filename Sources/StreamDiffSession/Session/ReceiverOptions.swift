package import StreamDiffCore

/// The choices of the side that takes operations.
package struct ReceiverOptions: RoleOptions {
  package var common: SyncOptions
  /// Whether this side deletes keys at their deadlines. It then sends its clock, and creates no key that is due.
  package var expiresKeys: Bool = false
  /// For a mirror's target, which expires nothing: the sender deletes the keys that are due here, but its guard does not count them.
  package var marksDueKeys: Bool = false
  package var clock: @Sendable () -> KeyDeadline = { .now }
  /// Called with the sink's content once it is open, before this side's hello. An error ends the session.
  package var onOpen: (@Sendable (any SyncContent) async throws -> Void)?
  /// The version that the sink has published, and its log index, for the result of each seal.
  package var published: @Sendable () -> (version: PublishedVersion, index: LogIndex)? = { nil }
  /// Called before the session waits until its sink has applied all runs. No further run comes until then.
  package var willAwaitSink: (@Sendable () async -> Void)?
  /// The mark at which a member of the group is to send its content; zero: as it is now.
  package var mark: LogIndex = .zero
  /// See `PullRequest.follows`.
  package var follows: Bool = false

  package init(_ common: SyncOptions) { self.common = common }
}
