// What release 0.5.0 (c9c617ca) adds to the supported API. This code is compiled and never run. It stands for users'
// programs, so a change that needs an edit here breaks compatibility.
import StreamDiffSync

func tags(_ versions: KeyspaceVersions) async throws(ClientFailure) {
  let _: UInt64 = try await versions.move("stable", to: "v2")
  _ = try await versions.move("stable", to: "v2", ifVersion: "v1", message: "reason")
  let _: UInt64 = try await versions.rollback("stable")
  _ = try await versions.rollback("stable", ifVersion: "v2", message: "reason")
}

func channels(_ client: StreamDiffClient, _ name: KeyspaceName, _ path: String) async throws(ClientFailure) {
  let tag: VersionTag? = VersionTag("stable")
  let warn: @Sendable (String) -> Void = { _ in }
  let _: PullResult = try await client.pull(at: tag, to: path)
  _ = try await client.pull(name, at: tag, to: path, options: PullOptions(), onWarning: warn)
  try await client.follow(at: tag, to: path)
  try await client.follow(name, at: tag, to: path, options: PullOptions(), onWarning: warn) {
    (_: PullResult) in
  }
}

func links(_ client: StreamDiffClient, _ name: KeyspaceName, _ path: String) async throws(ClientFailure) {
  let _: WritableKeyPath<PushOptions, Bool> = \.copiesLinks
  let _: VerifyResult = try await client.verify(path, copyingLinks: true)
  _ = try await client.verify(path, against: name, format: .automatic, copyingLinks: true) { (_: String) in }
}

func unattendedDeployments() {
  let _: WritableKeyPath<PullOptions, Duration> = \.lockWait
  let _: WritableKeyPath<DeploymentOptions, Bool> = \.rollsBackOnFailure
  let _: WritableKeyPath<DeploymentOptions, Bool> = \.isUnattended
  let _: WritableKeyPath<DeploymentOptions, Duration> = \.spread
  let _: WritableKeyPath<DeploymentOptions, String?> = \.name
  let _: KeyPath<DeployedTree, Bool> = \.isRolledBack
}
