/// What a push asks of a versioned keyspace. A sender that omits it does not understand versions, and cannot write one.
package struct PublishRequest: Hashable, Sendable {
  /// Makes the keyspace versioned if it is not yet (`--atomic`).
  package var enablesVersions = false
  package var condition = RootCondition.any
  package var tag: VersionTag?
  /// Takes `tag` from the version that has it. Clients up to 0.10.0 push with this; later ones only ask for their role.
  package var movesTag = false
  package var message = ""
  /// A digest of the options that decide which entries the push leaves alone; `nil` for the defaults.
  package var filters: Digest?
  /// The sender could not read all of its source.
  package var isIncomplete = false
  /// The push deletes whatever its source lacks. Before the first version it may therefore resume the draft of another source,
  /// and begin its own before it knows its root.
  package var takesAnyDraft: Bool = false
  /// The server ends the call at once if it knows of damage that the keyspace may have, so that the sender can heal it.
  package var healsFirst: Bool = false
  /// The server does not publish a draft that has known damage.
  package var needsIntact: Bool = false

  package init() {}

  /// Whether the push must not go to an ordinary keyspace, which would ignore the request.
  package var needsVersions: Bool {
    enablesVersions || condition != .any || tag != nil || !message.isEmpty
  }

  /// Checks the server's hello before the first operation is sent.
  func check(_ server: Hello) throws(SyncProtocolError) {
    if server.draft != nil, isIncomplete { throw Self.incompleteSource }
  }

  /// Refuses a request that needs versions, and does not enable them, for a keyspace that has none.
  package static func notVersioned(_ keyspace: KeyspaceName) -> SyncProtocolError {
    SyncProtocolError(
      .refused, "keyspace \(keyspace) is not versioned: --if-root, --tag and --message need --atomic")
  }

  package static let incompleteSource = SyncProtocolError(
    .refused, "a push that could not read all of its source publishes nothing")
}

/// What a session writes into a versioned keyspace.
package enum DraftContent: UInt8, Hashable, Sendable {
  /// A draft that equals the newest version.
  case fresh = 1
  /// A draft that has changes from the same source. Its deletions have passed the guard against the newest version.
  case resumed = 2
}

/// The version that holds the content of a push.
public struct PublishedVersion: Hashable, Sendable {
  public let number: UInt64
  /// `false` if the push changed nothing, so that the newest version already had its content.
  public let isNew: Bool
  /// Some of the keyspace's channels, if the version is on none of them.
  package var missedChannels: [VersionTag] = []

  package init(number: UInt64, isNew: Bool) {
    self.number = number
    self.isNew = isNew
  }
}
