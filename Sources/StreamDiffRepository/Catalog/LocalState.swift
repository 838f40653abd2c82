import StreamDiffFiles

/// Where this machine keeps what it knows about repositories.
package struct LocalState: Hashable, Sendable {
  /// Holds the newest head that was seen of each repository. With `nil`, only the process remembers it.
  package var stateDirectory: String?
  /// Holds copies of indexes. `nil` turns the cache off.
  package var cacheDirectory: String?
  /// A repository that the user allows to take turns with others in a directory.
  package var acceptedDisk: RepositoryID?
  /// Whether the process refuses every repository but the first that it reads. A follower would go back to old content.
  package var keepsToOneRepository = false
  /// Whether the command is a verb, whose refusals need other advice than those of a backup.
  package var isForChannels: Bool = false
  /// Whether a single pull has `--accept-loss`; `nil` for other commands. The record keeps the newer head.
  package var acceptsOlderHead: Bool?

  package init(stateDirectory: String?, cacheDirectory: String?) {
    (self.stateDirectory, self.cacheDirectory) = (stateDirectory, cacheDirectory)
  }

  package static let none = LocalState(stateDirectory: nil, cacheDirectory: nil)

  /// `streamdiff/repositories` in the user's state directory, and `indexes` in the directory of the scan cache.
  package static var standard: LocalState {
    LocalState(
      stateDirectory: UserDirectory.state.path().map { $0 + "/repositories" },
      cacheDirectory: ScanCache.standard.directory.map { $0 + "/indexes" })
  }
}
