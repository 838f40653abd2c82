public import StreamDiffCore
import StreamDiffTransport

extension StreamDiffClient {
  /// Makes a keyspace equal to a directory or a file of NDJSON.
  ///
  /// If a file cannot be read, the push sends all others, deletes nothing, and returns a result that is not complete.
  /// - Throws: `.refused` with the reason `.tooManyDeletions` if it would delete more than half of the keyspace.
  public func push(
    _ source: String, to keyspace: KeyspaceName = .default, options: PushOptions = PushOptions(),
    onWarning: @escaping @Sendable (String) -> Void = { _ in }
  ) async throws(ClientFailure) -> PushResult {
    try await push(
      .path(source), to: keyspace, options: options, observer: WarningObserver(onWarning: onWarning))
  }

  /// Makes a directory or a file of NDJSON equal to a keyspace, creating it if necessary.
  /// - Throws: `.refused` with the reason `.tooManyDeletions` if it would delete more than half of the destination.
  public func pull(
    _ keyspace: KeyspaceName = .default, to destination: String, options: PullOptions = PullOptions(),
    onWarning: @escaping @Sendable (String) -> Void = { _ in }
  ) async throws(ClientFailure) -> PullResult {
    try await pull(keyspace, at: nil, to: destination, options: options, onWarning: onWarning)
  }

  /// Pulls the version that a tag names. An atomic pull does not switch to it if it is withdrawn meanwhile, but reads the
  /// tag again.
  /// - Parameter tag: `nil` for the newest content.
  public func pull(
    _ keyspace: KeyspaceName = .default, at tag: VersionTag?, to destination: String,
    options: PullOptions = PullOptions(),
    onWarning: @escaping @Sendable (String) -> Void = { _ in }
  ) async throws(ClientFailure) -> PullResult {
    let source = ServerSource(self, keyspace, at: tag)
    return try await PullDriver(
      source, to: .path(destination), options, WarningObserver(onWarning: onWarning)
    ).pull()
  }

  /// Pulls now and after every change of the keyspace, until the task is cancelled. Once the first round has succeeded, it waits
  /// for unreachable servers. The deletion guard applies to each round, and `stopsOnMassDeletion` to their sum.
  /// It also undoes local edits of a directory, and tells `onWarning` of that instead of `onRound`.
  /// - Throws: the errors of `pull`, the reason `.keyspaceDropped`, or the reason `.historyLost` if the server was restored
  ///   or rolled back. Calling it again accepts the server's content.
  public func follow(
    _ keyspace: KeyspaceName = .default, to destination: String, options: PullOptions = PullOptions(),
    onWarning: @escaping @Sendable (String) -> Void = { _ in },
    onRound: @escaping @Sendable (PullResult) -> Void = { _ in }
  ) async throws(ClientFailure) {
    try await follow(
      keyspace, at: nil, to: destination, options: options, onWarning: onWarning, onRound: onRound)
  }

  /// Follows the version that a tag names. While the tag is missing, it warns and waits.
  /// - Parameter tag: `nil` for the newest content.
  public func follow(
    _ keyspace: KeyspaceName = .default, at tag: VersionTag?, to destination: String,
    options: PullOptions = PullOptions(),
    onWarning: @escaping @Sendable (String) -> Void = { _ in },
    onRound: @escaping @Sendable (PullResult) -> Void = { _ in }
  ) async throws(ClientFailure) {
    let source = ServerSource(self, keyspace, at: tag, following: Following(options, warn: onWarning))
    try await PullDriver(source, to: .path(destination), options, WarningObserver(onWarning: onWarning))
      .follow(onRound: onRound)
  }

  /// Compares a directory or a file of NDJSON with a keyspace, and changes neither.
  public func verify(
    _ path: String, against keyspace: KeyspaceName = .default, format: SourceFormat = .automatic,
    onWarning: @escaping @Sendable (String) -> Void = { _ in }
  ) async throws(ClientFailure) -> VerifyResult {
    try await verify(path, against: keyspace, format: format, copyingLinks: false, onWarning: onWarning)
  }

  /// Compares a directory with a keyspace, and changes neither.
  /// - Parameter copyingLinks: compares what symbolic links lead to, as `PushOptions.copiesLinks` sends it.
  public func verify(
    _ path: String, against keyspace: KeyspaceName = .default, format: SourceFormat = .automatic,
    copyingLinks: Bool, onWarning: @escaping @Sendable (String) -> Void = { _ in }
  ) async throws(ClientFailure) -> VerifyResult {
    try await verify(
      .path(path), against: keyspace, format: format, copyingLinks: copyingLinks,
      observer: WarningObserver(onWarning: onWarning), onFound: { _ in })
  }

  /// - Parameter localExclusions: replaces `exclusions` for `location`.
  /// - Parameter onFound: receives all differences as they are found, without a limit.
  package func verify(
    _ location: TransferLocation, against keyspace: KeyspaceName, format: SourceFormat = .automatic,
    excluding exclusions: Exclusions = .none, locally localExclusions: Exclusions? = nil,
    copyingLinks: Bool = false, observer: any TransferObserver,
    onFound: @escaping @Sendable ([VerifyResult.Difference]) -> Void
  ) async throws(ClientFailure) -> VerifyResult {
    let verification = Verification(
      location: location, keyspace: keyspace, format: format, exclusions: exclusions,
      exclusionsHere: localExclusions ?? exclusions,
      links: copyingLinks ? CopiedLinks(sparing: secrets) : nil, observer: observer,
      onFound: onFound)
    do { return try await verification.run(self) } catch { throw ClientFailure(error) }
  }
}
