import StreamDiffCore
import StreamDiffStorage

extension StateView {
  /// The keyspaces as a backup lists them: with the positions of their deadlines, which a snapshot's manifest lacks. Blocks.
  func addingDeadlines(to keyspaces: [SnapshotManifest.Keyspace]) throws(StorageError)
    -> [SnapshotManifest.Keyspace]
  {
    try keyspaces.map { keyspace throws(StorageError) in
      keyspace.with(deadlines: try deadlinePosition(of: keyspace.name))
    }
  }
}
