public import StreamDiffCore

extension StreamDiffClient {
  /// Makes a directory or a file of NDJSON equal to a keyspace, creating it if necessary.
  /// - Throws: `.refused` with the reason `.tooManyDeletions` if it would delete more than half of the destination, with
  ///   `.historyLost` if the server was restored since the last pull, and for an unfinished push.
  public func pull(
    _ keyspace: KeyspaceName = .default, to destination: String, options: PullOptions = PullOptions(),
    onWarning: @escaping @Sendable (String) -> Void = { _ in }
  ) async throws(ClientFailure) -> PullResult {
    try await pull(keyspace, at: nil, to: destination, options: options, onWarning: onWarning)
  }

  /// Pulls the version that a tag names. A deployment does not switch to it if it is withdrawn meanwhile, but reads the
  /// tag again.
  /// - Parameter tag: `nil` for `stable`, or for the newest content if the keyspace has never had that channel.
  public func pull(
    _ keyspace: KeyspaceName = .default, at tag: VersionTag?, to destination: String,
    options: PullOptions = PullOptions(),
    onWarning: @escaping @Sendable (String) -> Void = { _ in }
  ) async throws(ClientFailure) -> PullResult {
    if options.acceptsLoss { groupMemory?.setLossPolicy(options.lossPolicy) }
    defer { if options.acceptsLoss { groupMemory?.setLossPolicy(.refuse) } }
    func pull(from source: ServerSource) async throws(ClientFailure) -> PullResult {
      try await PullDriver(source, to: .path(destination), options, WarningObserver(onWarning: onWarning))
        .pull()
    }
    if tag == nil, options.deployment == nil || connection.snapshot != nil {
      return try await readDefault(of: keyspace) { try await pull(from: ServerSource($0, keyspace, at: nil)) }
    }
    return try await pull(from: ServerSource(self, keyspace, at: tag, prefersStable: !hasChosenVersion))
  }

  /// Pulls now and after every change of the keyspace, until the task is cancelled. Once the first round has succeeded, it waits
  /// for unreachable servers. The deletion guard applies to each round, and `stopsOnMassDeletion` to their sum.
  /// It also undoes local edits of a directory, and tells `onWarning` of that instead of `onRound`.
  /// - Throws: the errors of `pull`, the reason `.keyspaceDropped`, or the reason `.historyLost` if the server was restored
  ///   or rolled back. `PullOptions.acceptsLoss` accepts the server's content.
  public func follow(
    _ keyspace: KeyspaceName = .default, to destination: String, options: PullOptions = PullOptions(),
    onWarning: @escaping @Sendable (String) -> Void = { _ in },
    onRound: @escaping @Sendable (PullResult) -> Void = { _ in }
  ) async throws(ClientFailure) {
    try await follow(
      keyspace, at: nil, to: destination, options: options, onWarning: onWarning, onRound: onRound)
  }

  /// Follows the version that a tag names. While the tag is missing, it warns and waits.
  /// - Parameter tag: `nil` for `stable`, or for the newest content if the keyspace has never had that channel.
  public func follow(
    _ keyspace: KeyspaceName = .default, at tag: VersionTag?, to destination: String,
    options: PullOptions = PullOptions(),
    onWarning: @escaping @Sendable (String) -> Void = { _ in },
    onRound: @escaping @Sendable (PullResult) -> Void = { _ in }
  ) async throws(ClientFailure) {
    if options.acceptsLoss { groupMemory?.setLossPolicy(options.lossPolicy) }
    defer { if options.acceptsLoss { groupMemory?.setLossPolicy(.refuse) } }
    let source = ServerSource(
      self, keyspace, at: tag, prefersStable: !hasChosenVersion,
      following: Following(options, warn: onWarning))
    try await PullDriver(source, to: .path(destination), options, WarningObserver(onWarning: onWarning))
      .follow(onRound: onRound)
  }
}
