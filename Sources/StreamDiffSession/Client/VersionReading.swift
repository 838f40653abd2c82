public import StreamDiffCore
import StreamDiffWire
import Synchronization

/// Which version of a keyspace the reads of a connection show.
enum ReadScope: Sendable {
  /// Each public read applies `DefaultVersion`. Other calls show the newest version.
  case open
  case newest
  case pinned(VersionPin)
  case guessed(VersionGuess)
}

/// The version that all reads of a connection ask for.
package struct VersionPin: Sendable {
  package let keyspace: KeyspaceName
  package let version: VersionLog.Version
  /// `nil` unless the pull of a tag reads the version.
  package var followed: Followed?
  /// For a channel's version, an index at which the channel has named it. A watch of the channel can continue from there.
  var namedAt: LogIndex?

  package init(
    keyspace: KeyspaceName, version: VersionLog.Version, followed: Followed? = nil, namedAt: LogIndex? = nil
  ) {
    self.keyspace = keyspace
    self.version = version
    self.followed = followed
    self.namedAt = namedAt
  }

  /// What that pull knows already. Each question that it saves is one that a whole fleet would ask at once.
  package struct Followed: Sendable {
    package let kind: KeyspaceKind
    package let history: FollowedHistory
    /// The server's latest answer to `isArchive`, which outlives the round.
    package let wasArchive: AsyncCondition<Bool?>

    package init(kind: KeyspaceKind, history: FollowedHistory, wasArchive: AsyncCondition<Bool?>) {
      self.kind = kind
      self.history = history
      self.wasArchive = wasArchive
    }
  }

  func fields(inSnapshot: Bool) -> [HeaderField] {
    if inSnapshot { return [HeaderField(SnapshotMetadata.version, version.name)] }
    return [
      HeaderField(VersionMetadata.name, version.name), HeaderField(VersionMetadata.root, "\(version.root)"),
    ]
  }
}

extension FailoverConnection {
  /// The version that all calls read.
  package var version: VersionPin? {
    switch scope {
    case .open, .newest: nil
    case .pinned(let pin): pin
    case .guessed(let guess): guess.pin
    }
  }

  package var guess: VersionGuess? {
    guard case .guessed(let guess) = scope else { return nil }
    return guess
  }

  /// Refuses an answer that shows another version than the reader has to get.
  /// - Parameter served: `nil` for a keyspace without versions.
  func checkVersion(_ served: UInt64?) async throws(ClientFailure) {
    if let guess { return try await guess.check(served) }
    guard let wanted = version?.version.number, wanted != served else { return }
    throw ClientFailure(SyncProtocolError.serverTooOld)
  }
}

extension StreamDiffClient {
  /// A client on this one's connection whose reads, watches and pulls take the newest version of a keyspace, even if that is
  /// on no channel or was rolled back. It needs no `close`.
  public var newest: StreamDiffClient { StreamDiffClient(.newest, of: self) }

  /// Whether the caller has chosen which version this client reads.
  package var hasChosenVersion: Bool {
    if case .open = connection.scope { false } else { true }
  }

  /// Whether all reads of this client show one version.
  package var isPinned: Bool { connection.version != nil }

  /// Runs `body` with a client whose reads of `keyspace` all show one version, whichever member serves them.
  ///
  /// A tag is resolved once. If the version is forgotten meanwhile, later reads fail.
  /// - Parameter name: `v12`, a tag, or `@newest`. `nil` is `stable`, or the newest version if the keyspace has never had
  ///   that channel.
  public nonisolated(nonsending) func withVersion<Value>(
    _ name: String?, of keyspace: KeyspaceName = .default,
    _ body: nonisolated(nonsending) (StreamDiffClient) async throws -> Value
  ) async throws -> Value {
    try await body(StreamDiffClient(.pinned(versions(of: keyspace).pin(name)), of: self))
  }

  /// Runs `body` with a client that reads the chosen version of a keyspace, or its content if it has no versions.
  ///
  /// For `.unnamed`, `body` may run twice. The first run then ends at the server's first answer, before it has any content.
  /// - Parameter expectsVersions: asks for the channels beside the first call, which saves a round trip if there are some.
  package nonisolated(nonsending) func read<Value>(
    _ choice: VersionChoice, of keyspace: KeyspaceName, expectsVersions: Bool = true,
    _ body: nonisolated(nonsending) (StreamDiffClient) async throws -> Value
  ) async throws -> Value {
    switch choice {
    case .named(let selector): return try await withVersion(selector.description, of: keyspace, body)
    case .newest: return try await body(newest)
    case .unnamed: break
    }
    guard !hasChosenVersion else { return try await body(self) }
    let asksEarly = expectsVersions || versionedKeyspaces.withLock { $0.contains(keyspace) }
    let guess = VersionGuess(about: versions(of: keyspace), asksEarly: asksEarly)
    let reader = StreamDiffClient(.guessed(guess), of: self)
    defer { guess.cancel() }
    // A deployment from a snapshot must not count a wrong guess as a failed round.
    if connection.snapshot != nil {
      guess.callBegins()
      try await guess.awaitEarlyLog()
    }
    do { return try await body(reader) } catch {
      guard try await guess.wasWrong() else { throw error }
      return try await body(reader)
    }
  }

  /// Applies `DefaultVersion` to one read of the library.
  package nonisolated(nonsending) func readDefault<Value>(
    of keyspace: KeyspaceName, _ body: nonisolated(nonsending) (StreamDiffClient) async throws -> Value
  ) async throws(ClientFailure) -> Value {
    do { return try await read(.unnamed, of: keyspace, expectsVersions: false, body) } catch {
      throw ClientFailure(error)
    }
  }

  /// A client that reads one version over this client's connection.
  package func reader(
    of version: VersionLog.Version, in keyspace: KeyspaceName, followed: VersionPin.Followed? = nil
  )
    -> StreamDiffClient
  {
    StreamDiffClient(.pinned(VersionPin(keyspace: keyspace, version: version, followed: followed)), of: self)
  }
}

extension KeyspaceVersions {
  func resolve(_ name: String) async throws(ClientFailure) -> VersionLog.Version {
    try await pin(name).version
  }

  /// - Parameter name: as for `withVersion`.
  fileprivate func pin(_ name: String?) async throws(ClientFailure) -> VersionPin {
    guard let name else {
      let log = try await log()
      if let stable = try stable(in: log) { return stable }
      return VersionPin(keyspace: keyspace, version: try subject(of: log))
    }
    let channel = VersionTag(name)
    if client.connection.snapshot != nil, let channel {
      return VersionPin(keyspace: keyspace, version: try version(of: channel, inSnapshot: await log()))
    }
    let log = try await log(of: name == VersionChoice.newestName ? "" : Self.nonEmpty(name))
    return VersionPin(
      keyspace: keyspace, version: try subject(of: log), namedAt: channel == nil ? nil : log.index)
  }

  /// Lists the snapshot's channels if it lacks this one, because `version log` shows only the present.
  private func version(of channel: VersionTag, inSnapshot log: VersionLog) throws(ClientFailure)
    -> VersionLog.Version
  {
    if let version = log.versions.first(where: { $0.tags.contains(channel.description) }) { return version }
    let others = TagList(log).map { "it has \($0)" } ?? "it has no channels"
    throw ClientFailure(.failed, "keyspace \(keyspace) has no channel \(channel) in this snapshot; \(others)")
  }

  /// A server knows only numbers and tags.
  func serverName(of name: String) async throws(ClientFailure) -> String {
    guard name == VersionChoice.newestName else { return try Self.nonEmpty(name) }
    return try await resolve(name).name
  }

  /// Applies `DefaultVersion` to a complete log.
  /// - Returns: `nil` if a reader gets the newest version.
  /// - Throws: `.refused` if the channel was removed.
  package func stable(in log: VersionLog) throws(ClientFailure) -> VersionPin? {
    switch log.defaultVersion {
    case .stable:
      let version = log.versions.first { $0.tags.contains(VersionTag.stable.description) }
      return version.map { VersionPin(keyspace: keyspace, version: $0, namedAt: log.index) }
    case .newest: return nil
    case .removed:
      guard let index = client.connection.snapshot?.index.rawValue else {
        throw ClientFailure(.refused, DefaultVersion.refusal(of: "keyspace \(keyspace)"))
      }
      let refusal = DefaultVersion.refusal(
        of: "keyspace \(keyspace) in snapshot \(index)", newest: "--at \(index):\(VersionChoice.newestName)")
      throw ClientFailure(.refused, refusal)
    }
  }
}
