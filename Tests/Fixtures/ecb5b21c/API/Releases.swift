// The supported API of StreamDiffSync for releases and tokens.
import StreamDiffSync

func releases(_ client: StreamDiffClient, _ name: KeyspaceName) async throws(ClientFailure) {
  let _: ReleaseChannel = client.channel(of: name)
  let channel: ReleaseChannel = client.channel(VersionTag.stable, of: name)
  let _: any Sendable = channel
  let warn: @Sendable (String) -> Void = { _ in }
  let options = ReleaseOptions()

  let _: ReleaseResult = try await channel.publish(ReleaseSource("public"))
  _ = try await channel.publish(ReleaseSource("public"), via: .canary, options: options, onWarning: warn)
  let _: ReleaseResult = try await channel.promote()
  _ = try await channel.promote(
    from: VersionTag.canary, ifVersion: UInt64(2), options: options, onWarning: warn)
  let _: ReleaseResult = try await channel.rollback()
  _ = try await channel.rollback(to: UInt64(1), ifVersion: UInt64(2), options: options, onWarning: warn)
}

func releaseSources() {
  let _: any Sendable = ReleaseSource("public", exclude: ["*.map"])
  let _: WritableKeyPath<ReleaseSource, String> = \.path
  let _: WritableKeyPath<ReleaseSource, [String]> = \.exclude
  let _: WritableKeyPath<ReleaseSource, Bool> = \.copiesLinks
  let _: WritableKeyPath<ReleaseSource, Bool> = \.isArchive
  let _: WritableKeyPath<ReleaseSource, String?> = \.base
  let _: WritableKeyPath<ReleaseSource, Bool> = \.keepsBase
  let _: WritableKeyPath<ReleaseSource, ScanCache> = \.cache
}

func releaseOptions() {
  let _: any Sendable = ReleaseOptions(message: "reason", waits: false, timeout: .seconds(1))
  let _: WritableKeyPath<ReleaseOptions, String?> = \.message
  let _: WritableKeyPath<ReleaseOptions, Bool> = \.waits
  let _: WritableKeyPath<ReleaseOptions, Duration> = \.timeout
  let _: WritableKeyPath<ReleaseOptions, Int> = \.expectedMachines
  let _: WritableKeyPath<ReleaseOptions, Bool> = \.deletesAnyway
}

func releaseResults(_ result: ReleaseResult) {
  let _: any Sendable = result
  let _: KeyPath<ReleaseResult, UInt64> = \.version
  let _: KeyPath<ReleaseResult, UInt64?> = \.previousVersion
  let _: KeyPath<ReleaseResult, Bool> = \.hasMoved
  let _: KeyPath<ReleaseResult, Bool> = \.isComplete
  let _: KeyPath<ReleaseResult, Int> = \.runningMachines
  let _: KeyPath<ReleaseResult, [String]> = \.failedMachines
  let _: KeyPath<ReleaseResult, UInt64?> = \.undoVersion
  let _: KeyPath<ReleaseResult, PushResult?> = \.push
}

func incompleteBackups() {
  let _: KeyPath<ExportSummary, [String]> = \.omissions
}

func tokens(_ text: String) throws(ClientFailure) {
  let token: ClientToken = try ClientToken(text)
  let _: ClientToken = try ClientToken(file: "pipeline.token")
  let _: any Sendable = token
  let _: any CustomStringConvertible = token
}

func connections(_ token: ClientToken, _ zone: ZoneName?) async throws(ClientFailure) {
  let warn: @Sendable (String) -> Void = { _ in }
  let _: StreamDiffClient = try await StreamDiffClient.connect(token: token)
  _ = try await StreamDiffClient.connect(token: token, zone: zone, onWarning: warn)
}

func scopedClients(_ token: ClientToken, _ name: KeyspaceName) async throws {
  let warn: @Sendable (String) -> Void = { _ in }
  let _: ReleaseResult = try await StreamDiffClient.withClient(token: token) { client in
    try await client.channel(.stable, of: name).rollback()
  }
  try await StreamDiffClient.withClient(token: token, onWarning: warn) { (_: StreamDiffClient) in }
}

/// The closure runs on the caller's actor, so it may use state that is not `Sendable`.
@MainActor func scopedClientOnAnActor(_ token: ClientToken, _ name: KeyspaceName) async throws {
  final class History { var results: [ReleaseResult] = [] }
  let history = History()
  try await StreamDiffClient.withClient(token: token) { client in
    history.results.append(try await client.channel(of: name).promote())
  }
  _ = history.results
}

func batchSizes(_ size: BatchSize) {
  let _: any Sendable = size
  let _: any CustomStringConvertible = size
  let _: Set<BatchSize> = [.machines(Int(1)), .percent(Int(25))]
  if case .machines(let count) = size { let _: Int = count }
  if case .percent(let share) = size { let _: Int = share }
}

func batches() {
  let _: WritableKeyPath<ReleaseOptions, BatchSize?> = \.batchSize
  let _: WritableKeyPath<ReleaseOptions, Duration?> = \.bake
  let _: KeyPath<ReleaseResult, String?> = \.haltReason
}
