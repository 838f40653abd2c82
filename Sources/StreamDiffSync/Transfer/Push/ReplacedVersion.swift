package import StreamDiffCore

/// The version that a push replaces on a channel.
///
/// A push is sent against the newest version, which may be a preview or a withdrawn release. The deletion guard and the counts
/// of changes must describe what the channel's machines lose, so they then come from a comparison with the channel's version.
package struct ReplacedVersion: Sendable {
  private let channel: VersionTag
  private let client: StreamDiffClient

  package init(on channel: VersionTag, readBy client: StreamDiffClient) {
    self.channel = channel
    self.client = client
  }

  /// Makes a dry run against the channel's version. Each attempt asks again, because another push may have finished meanwhile.
  /// - Returns: `nil` if that version is the newest one, against which the push judges by itself.
  func plan(
    for local: LocalSource, session: SyncOptions, _ options: PushOptions, observer: any TransferObserver
  ) async throws -> PushResult? {
    let keyspace = session.keyspace
    guard let number = try await client.versions(of: keyspace).position(of: channel).olderVersion else {
      return nil
    }
    let request = options.publishRequest(for: local, deletions: options.deletions)
    return try await client.withVersion("v\(number)", of: keyspace) { reader in
      var session = session
      session.isCompareOnly = true
      session.publish = request
      session.retainedSizes = { try await reader.retainedSizes(of: $0, in: keyspace, after: request) }
      var comparison = PushAttempt(local, options: session, observer: observer)
      return try await comparison.run(reader)
    }
  }
}
