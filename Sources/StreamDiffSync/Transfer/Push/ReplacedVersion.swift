import StreamDiffCore

/// The version that a push replaces on its channel, if that is not the newest one.
///
/// A push is sent against the newest version, which may be a preview or a withdrawn release. The deletion guard and the counts
/// of changes must describe what the channel's machines lose, so they come from a comparison with this version.
package struct ReplacedVersion: Sendable {
  private let reader: any PushClient

  /// - Parameter reader: a client whose reads show the version.
  package init(readBy reader: any PushClient) { self.reader = reader }

  /// Makes a dry run of the push against the version.
  func plan(
    for local: LocalSource, session: SyncOptions, _ options: PushOptions, observer: any TransferObserver
  ) async throws -> PushResult {
    let request = options.publishRequest(for: local, deletions: options.deletions)
    var session = session
    session.isCompareOnly = true
    session.publish = request
    session.retainedSizes = { [keyspace = session.keyspace] in
      try await reader.retainedSizes(of: $0, in: keyspace, after: request)
    }
    var comparison = PushAttempt(local, options: session, observer: observer)
    return try await comparison.run(reader)
  }
}
