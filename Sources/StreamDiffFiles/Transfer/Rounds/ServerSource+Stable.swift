import StreamDiffCore

/// Applies `DefaultVersion` for a pull that names no version, and outlasts one read.
extension ServerSource {
  /// What the source has learned of the channel `stable`.
  struct StableSearch {
    /// The newest version when the source last asked; `nil` before the first question, and 0 without versions.
    var checkedVersion: UInt64?
    /// Whether the keyspace has the channel, or has had it.
    var isFound: Bool = false
  }

  package var readsDefaultVersion: Bool { client.connection.guess != nil }

  package var stableSource: (any VersionSource)? {
    stableSearch.map { _ in ServerSource(client, keyspace, at: .stable, following: following?.withoutNews) }
  }

  package func hasStable() async throws -> Bool {
    try await client.open()
    guard let log = try await readTag() else { return false }
    return try client.versions(of: keyspace).stable(in: log) != nil
  }

  /// A watch without a tag does not report the creation of one, so a keyspace with versions needs a second watch.
  package func waitForStable() async throws {
    guard let stableSearch, let following else { return try await waitForCancellation() }
    let isFound = try await stableSearch.waitUnlessCancelled { search in
      search.isFound || search.checkedVersion ?? 0 > 0 ? search.isFound : nil
    }
    guard !isFound else { return }
    var quiet = Following(following.options) { _ in }
    quiet.heartbeats = following.heartbeats.map { (interval: $0.interval, reporter: nil) }
    let probe = quiet
    let source = ServerSource(client, keyspace, at: .stable, following: probe)
    try await race(
      { try await source.watch(probe) },
      { try await probe.news.waitUnlessCancelled { $0.followed.target?.content == nil ? nil : () } },
      { try await stableSearch.waitUnlessCancelled { $0.isFound ? () : nil } })
  }

  /// Returns if a follower may take the newest version. Otherwise it waits until the driver has changed to `stableSource`.
  /// - Parameter served: the version that a session offers; `nil` before a round's sessions, and without versions.
  func checkForStable(before served: UInt64?) async throws {
    guard let stableSearch, following != nil else { return }
    if let checked = stableSearch.withLock(\.checkedVersion), served == nil || served == checked { return }
    try await client.open()
    let log = try await readTag()
    guard let log, log.defaultVersion != .newest else {
      return stableSearch.update { $0.checkedVersion = log?.head?.number ?? 0 }
    }
    stableSearch.update { $0.isFound = true }
    try await waitForCancellation()
  }
}
