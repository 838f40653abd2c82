// The supported API of StreamDiffService. Its import alone must also bring the client's types.
import Logging
import StreamDiffService

func members(of value: inout ServerConfiguration, _ text: String) -> some Sendable {
  value = ServerConfiguration(directory: text)
  value = ServerConfiguration(directory: text, host: text, port: 0, version: text)
  let _: WritableKeyPath<ServerConfiguration, String> = \.host
  let _: WritableKeyPath<ServerConfiguration, Int> = \.port
  let _: WritableKeyPath<ServerConfiguration, ServerAddress?> = \.http
  let _: WritableKeyPath<ServerConfiguration, TLSFiles?> = \.tls
  let _: WritableKeyPath<ServerConfiguration, Bool> = \.isInsecure
  let _: WritableKeyPath<ServerConfiguration, String?> = \.storeCredentials
  let _: WritableKeyPath<ServerConfiguration, ServerHooks> = \.hooks
  let _: WritableKeyPath<ServerConfiguration, WatchHistory> = \.watchHistory
  value.watchHistory = .automatic
  value.watchHistory = .bytes(UInt64.max)
  cases(of: WatchHistory.self, .automatic, .bytes(UInt64.max))
  value.replica.zone = .init(text)
  let zone: ZoneName? = ZoneName("eu-1a")
  value.replica.zone = zone
  return value
}

func members(of value: inout ServerHooks) -> some Sendable {
  value = ServerHooks()
  let _: WritableKeyPath<ServerHooks, (@Sendable (StreamDiffServer) async throws -> Void)?> = \.onStart
  let _: WritableKeyPath<ServerHooks, (@Sendable () async throws -> Void)?> = \.onStop
  let _: WritableKeyPath<ServerHooks, (@Sendable (SnapshotManifest) async throws -> ExportFilter?)?> =
    \.onSnapshotSave
  let _: WritableKeyPath<ServerHooks, Duration> = \.timeout
  value.onSnapshotSave = { _ in { (_: KeyspaceName, _: [UInt8]) in true } }
  return value
}

func members(of value: StreamDiffServer) async -> some Sendable {
  let _: KeyPath<StreamDiffServer, String> = \.host
  let _: KeyPath<StreamDiffServer, Int> = \.port
  let _: KeyPath<StreamDiffServer, ServerAddress> = \.address
  let _: KeyPath<StreamDiffServer, ServerAddress?> = \.httpAddress
  value.whenFailed { (_: any Error) in }
  await value.reloadTLS()
  return value
}

@MainActor func serve(_ configuration: ServerConfiguration, logger: Logger) async throws {
  let server: StreamDiffServer = try await .start(configuration, logger: logger)
  try await server.stop()
  try await server.stop(grace: .seconds(1))

  var calls = 0
  let _: Int = try await StreamDiffServer.withServer(configuration) { _ in 1 }
  try await StreamDiffServer.withServer(configuration, logger: logger) { (server: StreamDiffServer) in
    try await StreamDiffClient.withClient([server.address]) { _ in calls += 1 }
  }
}

func restore(_ file: String, into directory: String) async throws(ClientFailure) {
  let _: ExportSummary = try await DirectoryRestore.run(file, into: directory)
  let _: ExportSummary = try await DirectoryRestore.run(file, into: directory, withVersions: true)
}

func names(_: KeyDeadline, _: HistoryID, _: KeptExport, _: DeploymentOptions, _: DeployedTree) {}

func names(_: KeyspaceVersions, _: VersionLog, _: VersionDiff, _: VersionTag, _: PublishedVersion) {}

func names(_: RootCondition, _: ZoneName, _: WatchUpdate, _: WatchEvent) {}
