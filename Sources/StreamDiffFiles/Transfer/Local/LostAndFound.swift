import StreamDiffCore

/// The `lost+found` at the top of a local directory belongs to its file system, and may hold what `fsck` has recovered.
enum LostAndFound {
  private static let path = Array("\(Volume.lostAndFound)/".utf8)

  /// Whether `directory` has one and the keyspace has none. Pulls and comparisons then ignore it.
  static func isLocal(to directory: String, _ keyspace: KeyspaceName, _ client: any PullClient) async throws
    -> Bool
  {
    let name = "\(directory)/\(Volume.lostAndFound)/"
    guard await FileThreads.run({ PathText.exists(name) }) else { return false }
    return try await !client.hasEntry(path, in: keyspace)
  }
}
