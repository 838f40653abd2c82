package import StreamDiffCore

/// One version of a backup, for a single pull. It never changes.
package struct BackupVersionSource: VersionSource {
  private let version: BackupVersion
  package let inputs: [PullInput]

  /// - Parameter inputs: the local files of the backup, which the pull must not delete.
  package init(_ version: BackupVersion, inputs: [PullInput]) {
    self.version = version
    self.inputs = inputs
  }

  package var tag: VersionTag? { nil }
  package var following: Following? { nil }
  package var follower: FollowPolicy.Follower { .repositoryPull }

  package func resolve(for query: SourceQuery) -> (
    reader: VersionReader?, position: SourcePosition?
  ) {
    (VersionReader(version), nil)
  }

  package func newestContent() -> MachineReport.Content? {
    .init(version: version.record.number.rawValue, root: version.record.root)
  }

  package func reader(of content: MachineReport.Content) -> VersionReader? {
    content.root == version.record.root ? VersionReader(version) : nil
  }

  package func watch(_ following: Following) { preconditionFailure("a backup has no follower") }

  package func state(of tag: VersionTag, deploying content: MachineReport.Content) -> TagState {
    preconditionFailure("the pull of a backup has no tag")
  }

  package func dropConnection() {}
}
