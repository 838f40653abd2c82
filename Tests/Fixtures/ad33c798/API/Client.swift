// What release 0.8.0 (ad33c798) adds to the supported API. This code is compiled and never run. It stands for users'
// programs, so a change that needs an edit here breaks compatibility.
import StreamDiffSync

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
