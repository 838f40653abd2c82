public import StreamDiffCore

extension StreamDiffClient {
  /// Makes a keyspace equal to a directory or a file of NDJSON.
  ///
  /// If a file cannot be read, the push keeps its former content, sends all others, and returns a result that is not complete.
  ///
  /// The transfer uses the default tunables and those of the server. `onWarning` gets notices, such as that of a
  /// skipped socket.
  /// - Throws: `.refused` with the reason `.tooManyDeletions` if it would delete more than half of the keyspace.
  public func push(
    _ source: String, to keyspace: KeyspaceName = .default, options: PushOptions = PushOptions(),
    onWarning: @escaping @Sendable (String) -> Void = { _ in }
  ) async throws(ClientFailure) -> PushResult {
    try await push(
      .path(source), to: keyspace, options: options, observer: WarningObserver(onWarning: onWarning))
  }

  /// Compares a directory or a file of NDJSON with a keyspace, and changes neither.
  /// - Parameter copyingLinks: compares what symbolic links lead to, as `PushOptions.copiesLinks` sends it.
  public func verify(
    _ path: String, against keyspace: KeyspaceName = .default, format: SourceFormat = .automatic,
    copyingLinks: Bool = false, onWarning: @escaping @Sendable (String) -> Void = { _ in }
  ) async throws(ClientFailure) -> VerifyResult {
    do {
      return try await read(.unnamed, of: keyspace) { reader in
        try await reader.verify(
          .path(path), against: keyspace, format: format, copyingLinks: copyingLinks,
          observer: WarningObserver(onWarning: onWarning), onFound: { _ in })
      }
    } catch {
      throw ClientFailure(error)
    }
  }

}

extension PullClient {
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
      links: copyingLinks ? CopiedLinks(sparing: (self as? any PushClient)?.secrets ?? []) : nil,
      observer: observer,
      onFound: onFound)
    do { return try await verification.run(self) } catch { throw ClientFailure(error) }
  }
}
