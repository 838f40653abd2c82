package import StreamDiffCore

/// Where a push sends its source: `StreamDiffClient` calls a server, and a repository needs none.
package protocol PushClient: Sendable {
  var bytesSent: UInt64 { get }
  var bytesReceived: UInt64 { get }

  /// Fails early if the destination cannot be reached. A push calls it after each scan.
  func open() async throws(ClientFailure)
  func isArchive(_ keyspace: KeyspaceName) async throws -> Bool
  /// Makes the keyspace equal to `source`, or only compares.
  func push(_ source: some SyncSource, options: SyncOptions) async throws(ClientFailure) -> SyncReport
  /// Whether a push that found another writer may begin now.
  func awaitTurn(_ options: SyncOptions) async throws -> Bool
  /// Why a real push could not publish, given what its dry run has found.
  func refusal(ofDryRun options: SyncOptions, _ run: DryRun) async throws -> ClientFailure?
}

/// What the dry run of a push has compared.
package struct DryRun: Sendable {
  let content: KeyspacePosition
  let hasVersion: Bool
  let sourceRoot: Digest
}

extension StreamDiffClient: PushClient {
  package func refusal(ofDryRun options: SyncOptions, _ run: DryRun) async throws -> ClientFailure? {
    try await options.publish?.refusal(
      ofDryRunAgainst: run.content, hasVersion: run.hasVersion, sourceRoot: run.sourceRoot,
      in: versions(of: options.keyspace))
  }
}

extension PushClient {
  package func push(
    _ source: TransferLocation, to keyspace: KeyspaceName, options: PushOptions,
    observer: any TransferObserver
  ) async throws(ClientFailure) -> PushResult {
    let transfer = PushTransfer(source: source, keyspace: keyspace, options: options, observer: observer)
    do { return try await transfer.run(self) } catch { throw ClientFailure(error) }
  }
}
