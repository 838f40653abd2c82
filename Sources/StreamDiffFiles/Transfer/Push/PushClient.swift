package import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

/// Where a push sends its source: `StreamDiffClient` calls a server, and a repository needs none.
package protocol PushClient: TransferClient, ComparedReceiver {
  /// Whether a push can give keys their deadlines, which takes more than one session.
  var storesDeadlines: Bool { get }
  /// Whether each keyspace numbers its own versions, so that a gap shows another writer.
  var hasVersionsPerKeyspace: Bool { get }
  /// Tells the servers or the repository from others, for what a push remembers about a keyspace.
  var destination: String { get }
  /// The local files that a push must not follow a link to: this client's credentials, and a repository's directory. The list
  /// also has the client's CA files, for `CredentialCheck`.
  var secrets: [PullInput] { get }
  /// Whether a base makes the upload a patch. Otherwise it only saves a download.
  var sendsPatches: Bool { get }
  /// What a push does if its `PushOptions.base` is of no use, as the predicate of a warning about that base.
  var baseFallback: String { get }
  /// Tells whether a keyspace can take a directory that is still being scanned; `nil` if none ever can.
  var acceptsEarlyPush: (@Sendable (KeyspaceName) async throws -> Bool)? { get }

  /// Finds this client's credentials in a file.
  func secretSearch() -> SecretSearch?
  /// Fails early if the destination cannot be reached. A push calls it after each scan.
  func open() async throws(ClientFailure)
  /// Like `open`, and also fails if the destination refuses this client. It may take a round trip more.
  func checkAccess() async throws(ClientFailure)
  /// Makes the keyspace equal to `source`.
  func push(_ source: some SyncSource, options: SenderOptions) async throws(ClientFailure) -> SyncReport
  /// Supplies the values whose damage has made the server refuse a push.
  func healKnownDamage(in keyspace: KeyspaceName, from source: any SyncSource) async throws(ClientFailure)
    -> HealResult
  /// The history of a versioned keyspace; `nil` for any other, and for a repository.
  func versionLog(of keyspace: KeyspaceName) async -> VersionLog?
  /// The rollback that has taken this content off a tag. The tag need not exist any more.
  func withdrawal(of root: Digest, from tag: VersionTag, in keyspace: KeyspaceName) async throws
    -> ReleaseLedger.Withdrawal?
  /// The versions that the channels of a keyspace name, for a push with a `Baseline`.
  func channelVersions(of keyspace: KeyspaceName) throws(ClientFailure) -> any RetainedVersions
  /// The sizes of files in the content that a push is about to replace.
  /// - Parameter paths: in key order.
  /// - Returns: `nil` unless the push is atomic, and that content stays retained as a version.
  func retainedSizes(of paths: [[UInt8]], in keyspace: KeyspaceName, after request: PublishRequest)
    async throws -> [[UInt8]: UInt64]?
  /// Whether a push that found another writer may begin now.
  func awaitTurn(_ options: SenderOptions) async throws -> Bool
  /// Why a real push could not publish, given what its dry run has found.
  func refusal(ofDryRun options: SenderOptions, _ run: DryRun) async throws -> ClientFailure?
}

/// What the dry run of a push has compared.
package struct DryRun: Sendable {
  let content: KeyspacePosition
  let hasVersion: Bool
  package let sourceRoot: Digest
}

extension StreamDiffClient: PushClient {
  package var storesDeadlines: Bool { true }
  package var hasVersionsPerKeyspace: Bool { true }
  package var destination: String { connection.servers.map(\.description).sorted().joined(separator: ",") }
  package var secrets: [PullInput] {
    [
      PullInput("the TLS key", tls?.files.key, isSecret: true),
      PullInput("the TLS CA", tls?.files.caPath, isAuthority: true),
    ].compactMap(\.self)
  }
  package func secretSearch() -> SecretSearch? { tls?.secretSearch() }
  package var sendsPatches: Bool { true }
  package var baseFallback: String { "gives no patch, so the push compares" }
  package var acceptsEarlyPush: (@Sendable (KeyspaceName) async throws -> Bool)? { isEmptyDirectory }

  /// Asks with a read, because a session would make this client the keyspace's writer.
  @Sendable private func isEmptyDirectory(_ keyspace: KeyspaceName) async throws -> Bool {
    var isEmpty = true
    try await scan(prefix: [], keysOnly: true, limit: 1, in: keyspace) { page in
      isEmpty = page.entries.isEmpty && page.version == nil && page.kind != .plain
      return false
    }
    return isEmpty
  }

  package func versionLog(of keyspace: KeyspaceName) async -> VersionLog? {
    try? await versions(of: keyspace).log()
  }

  package func withdrawal(of root: Digest, from tag: VersionTag, in keyspace: KeyspaceName) async throws
    -> ReleaseLedger.Withdrawal?
  {
    try await versions(of: keyspace).position(of: tag).obstacle(to: root)
  }

  package func channelVersions(of keyspace: KeyspaceName) throws(ClientFailure) -> any RetainedVersions {
    versions(of: keyspace)
  }

  package func retainedSizes(of paths: [[UInt8]], in keyspace: KeyspaceName, after request: PublishRequest)
    async throws -> [[UInt8]: UInt64]?
  {
    guard try await retainsContent(of: keyspace, after: request) else { return nil }
    var sizes: [[UInt8]: UInt64] = [:]
    try await forEachRecord(of: paths, in: keyspace) { sizes[$0] = $1.size }
    return sizes
  }

  private func retainsContent(of keyspace: KeyspaceName, after request: PublishRequest) async throws -> Bool {
    do {
      return try await versions(of: keyspace).log().retainsHead
    } catch {
      if error.kind == .unreachable { throw error }
      // The first atomic push retains the present content as v1.
      return error.statusReason == .notVersioned && request.enablesVersions
    }
  }

  package func refusal(ofDryRun options: SenderOptions, _ run: DryRun) async throws -> ClientFailure? {
    try await options.publish?.refusal(
      ofDryRunAgainst: run.content, hasVersion: run.hasVersion, sourceRoot: run.sourceRoot,
      in: versions(of: options.keyspace))
  }
}

extension PushClient {
  package func secretSearch() -> SecretSearch? { nil }

  package func checkAccess() async throws(ClientFailure) { try await open() }

  package func healKnownDamage(in keyspace: KeyspaceName, from source: any SyncSource)
    async throws(ClientFailure)
    -> HealResult
  {
    throw ClientFailure(.refused, "\(destination) is not a server, so it cannot be healed")
  }

  package func channelVersions(of keyspace: KeyspaceName) throws(ClientFailure) -> any RetainedVersions {
    throw ClientFailure(.refused, "\(destination) is not a server, so it has no channels")
  }

  package func push(
    _ source: TransferLocation, to keyspace: KeyspaceName, options: PushOptions,
    for purpose: PushPurpose = .single, observer: any TransferObserver
  ) async throws(ClientFailure) -> PushResult {
    let transfer = PushTransfer(source, to: keyspace, options, for: purpose, observer: observer)
    do {
      return try await observer.timing { try await PushDriver.run(transfer, for: purpose, on: self) }
    } catch {
      throw ClientFailure(error)
    }
  }
}
