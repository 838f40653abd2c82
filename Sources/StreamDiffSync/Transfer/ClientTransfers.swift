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
    try await pull(
      keyspace, to: .path(destination), options: options, observer: WarningObserver(onWarning: onWarning))
  }

  /// Compares a directory or a file of NDJSON with a keyspace, and changes neither.
  public func verify(
    _ path: String, against keyspace: KeyspaceName = .default, format: SourceFormat = .automatic,
    onWarning: @escaping @Sendable (String) -> Void = { _ in }
  ) async throws(ClientFailure) -> VerifyResult {
    try await verify(
      .path(path), against: keyspace, format: format, observer: WarningObserver(onWarning: onWarning)
    ) {
      _ in
    }
  }

  package func pull(
    _ keyspace: KeyspaceName, to destination: TransferLocation, options: PullOptions,
    observer: any TransferObserver
  ) async throws(ClientFailure) -> PullResult {
    var options = options
    let files = [("certificate", tls?.files.certificate), ("key", tls?.files.key), ("CA", tls?.files.ca)]
    options.inputs += files.compactMap { PullInput("the TLS \($0)", $1) }
    return try await pull(keyspace, into: destination, options, observer)
  }

  /// - Parameter onFound: receives all differences as they are found, without a limit.
  package func verify(
    _ location: TransferLocation, against keyspace: KeyspaceName, format: SourceFormat = .automatic,
    excluding exclusions: Exclusions = .none, observer: any TransferObserver,
    onFound: @escaping @Sendable ([VerifyResult.Difference]) -> Void
  ) async throws(ClientFailure) -> VerifyResult {
    let verification = Verification(
      location: location, keyspace: keyspace, format: format, exclusions: exclusions, observer: observer,
      onFound: onFound)
    do { return try await verification.run(self) } catch { throw ClientFailure(error) }
  }
}
