import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

/// Tells whether a version follows the one that a deployment has. The text of a publisher is
///
///     keyspace history index version root
extension StreamDiffClient {
  package func publisher(of keyspace: KeyspaceName, version: UInt64) async throws -> String? {
    // The round has checked the history, and its session the version's root.
    if let pin = connection.version, pin.version.number == version, let seen = pin.followed?.history.position
    {
      return "\(keyspace) \(seen.history) \(seen.index.rawValue) \(version) \(pin.version.root)"
    }
    async let log: VersionLog = versions(of: keyspace).log()
    let update: WatchUpdate = try await firstUpdate(
      of: WatchRequest(keyspace: keyspace.description, keysOnly: true))
    guard let history = update.history,
      let listed = try await log.versions.first(where: { $0.number == version })
    else { return nil }
    return "\(keyspace) \(history) \(update.reachedIndex.rawValue) \(version) \(listed.root)"
  }

  package func isPublished(_ keyspace: KeyspaceName, by publisher: String) async throws -> Bool {
    guard publisher.hasPrefix("\(keyspace) "), let (content, trail) = Self.origin(ofPublisher: publisher)
    else { return false }
    let (request, number) = (FollowedHistory(of: keyspace, continuing: trail).request, content.version)
    do { _ = try await firstUpdate(of: request) } catch RPCError.status(let status, _)
      where status.code == .outOfRange
    {
      return false
    }
    // A keyspace that was dropped and created again has other content under that number, or has not reached it.
    let log: VersionLog = try await versions(of: keyspace).log()
    if let listed = log.versions.first(where: { $0.number == number }) { return listed.root == content.root }
    return log.head.map { $0.number > number } ?? false
  }

  package func hasAdopted(_ root: Digest, in keyspace: KeyspaceName) async throws -> Bool {
    do {
      return try await versions(of: keyspace).log().versions.contains { $0.isAdopted && $0.root == root }
    } catch {
      guard error.kind == .unreachable else { return false }
      throw error
    }
  }

  /// The version that a publisher names, and its history; `nil` for a repository.
  package static func origin(ofPublisher text: String) -> (
    content: MachineReport.Content, trail: HistoryTrail
  )? {
    let words = text.split(separator: " ")
    guard words.count == 5, let history = HistoryID(String(words[1])), let index = UInt64(words[2]),
      let number = UInt64(words[3])
    else { return nil }
    return (
      .init(version: number, root: Digest(hex: words[4])),
      HistoryTrail(.init(history, index: LogIndex(index)))
    )
  }

  private func firstUpdate(of request: WatchRequest) async throws -> WatchUpdate {
    try await reads.routed().run { rpc in
      let (stream, update) = try await Self.openWatch(request, on: rpc)
      stream.cancel()
      return update
    }
  }
}
