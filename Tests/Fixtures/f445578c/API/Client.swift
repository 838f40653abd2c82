// What release 0.4.0 (f445578c) adds to the supported API. This code is compiled and never run. It stands for users'
// programs, so a change that needs an edit here breaks compatibility.
import StreamDiffSync

func locks(_ client: StreamDiffClient, _ bytes: [UInt8], _ name: KeyspaceName) async throws(ClientFailure) {
  let _: StreamDiffClient.DeadlineChange = try await client.expire(bytes, after: nil, ifValue: bytes)
  _ = try await client.expire(bytes, after: Duration.seconds(30), ifValue: bytes, in: name)
  let _: LogIndex = try await client.delete(bytes, ifValue: bytes)
  _ = try await client.delete(bytes, ifValue: bytes, in: name)
}

func patchedPushes() {
  let _: WritableKeyPath<PushOptions, String?> = \.base
  let _: KeyPath<PushResult, Bool> = \.isPatched
  let _: KeyPath<PushResult, String?> = \.patchFallback
}

func deployments() {
  let _: WritableKeyPath<DeploymentOptions, [String]> = \.shared
  let _: WritableKeyPath<DeploymentOptions, [String]> = \.disposable
  let _: WritableKeyPath<DeploymentOptions, (@Sendable (DeployedTree) async throws -> Void)?> = \.check
}
