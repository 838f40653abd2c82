// What release 0.3.0 (374da6fe) adds to StreamDiffService. Its import alone must also bring the client's new types.
import StreamDiffService

func members(of value: inout ServerConfiguration) -> some Sendable {
  let _: WritableKeyPath<ServerConfiguration, WatchHistory> = \.watchHistory
  cases(of: WatchHistory.self, .automatic, .bytes(UInt64.max))
  let zone: ZoneName? = ZoneName("eu-1a")
  value.replica.zone = zone
  return value
}

func names(_: KeyDeadline, _: HistoryID, _: KeptExport, _: DeploymentOptions, _: DeployedTree) {}

func names(_: KeyspaceVersions, _: VersionLog, _: VersionDiff, _: VersionTag, _: PublishedVersion) {}

func names(_: RootCondition, _: ZoneName, _: WatchUpdate, _: WatchEvent) {}
