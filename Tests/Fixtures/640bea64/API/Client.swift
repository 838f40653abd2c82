// What release 0.7.0 (640bea64) adds to the supported API. This code is compiled and never run. It stands for users'
// programs, so a change that needs an edit here breaks compatibility.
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
