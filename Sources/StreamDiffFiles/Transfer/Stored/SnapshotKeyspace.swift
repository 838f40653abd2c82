package import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

/// One keyspace of a snapshot that stays on its server.
private struct SnapshotKeyspace: ChannelBackup {
  let keyspace: KeyspaceName
  let name: String
  let time: UInt64
  let history: TaggedHistory?
  private let listed: SnapshotManifest.Keyspace
  private let reader: SnapshotReader

  var warnings: [String] { [] }

  init(_ reader: SnapshotReader, in manifest: SnapshotManifest, named name: String) async throws {
    // The manifest omits what the caller may not read, so the server must get the chance to refuse.
    history = try await reader.history()
    listed = try manifest.listing(of: reader.keyspace, named: name)
    guard history == nil || history?.head.position == listed.position else { throw reader.damage }
    keyspace = reader.keyspace
    time = manifest.created
    self.name = name
    self.reader = reader
  }

  func sources(of versions: [VersionRecord], observer: any TransferObserver) async throws
    -> [any BackupContent]
  {
    var built: [Digest: SnapshotContent] = [:]
    var last: SnapshotContent?
    for version in versions where built[version.root] == nil {
      var request = reader.request(.leaves)
      request.version = version.number
      last = try await SnapshotContent(
        request, from: reader, after: last, kind: listed.kind,
        pushState: version.hasUnfinishedPush ? .unfinished : .finished)
      guard last?.tree.position == version.position else { throw reader.damage }
      built[version.root] = last
    }
    return versions.compactMap { built[$0.root] }
  }

  func newest() async throws -> TransferLocation {
    var deadlines: SnapshotContent?
    if listed.kind == .plain {
      var request = reader.request(.leaves)
      request.readsDeadlines = true
      deadlines = try await SnapshotContent(request, from: reader, kind: .plain, pushState: .unknown)
    }
    let content = try await SnapshotContent(
      reader.request(.leaves), from: reader, kind: listed.kind,
      pushState: listed.hasUnfinishedPush ? .unfinished : .unknown,
      deadlines: deadlines?.tree.count == 0 ? nil : deadlines)
    guard content.tree.position == listed.position else { throw reader.damage }
    return .backup(content, name: name)
  }
}

/// What a restore can push of one keyspace of a snapshot.
package struct SavedKeyspace: Sendable {
  package let channels: any ChannelBackup
  /// The newest content, with its deadlines.
  package let newest: @Sendable () async throws -> TransferLocation
}

extension StreamDiffClient {
  /// Runs `body` with one keyspace of a snapshot. Any member can supply it, and the leader may change meanwhile.
  package func withKeyspace<Value>(
    _ keyspace: KeyspaceName, ofSnapshot index: LogIndex, _ body: (SavedKeyspace) async throws -> Value
  ) async throws -> Value {
    try await withSnapshot(at: index) { client in
      let reader = SnapshotReader(of: keyspace, at: index, with: client)
      let saved: SavedKeyspace = try await client.open(reader)
      let renewal = Task { try await reader.renewLease() }
      defer { renewal.cancel() }
      return try await withTaskCancellationHandler {
        try await body(saved)
      } onCancel: {
        reader.cancel()
      }
    }
  }

  private func open(_ reader: SnapshotReader) async throws -> SavedKeyspace {
    guard let manifest = connection.snapshot else { preconditionFailure("the client reads no snapshot") }
    let name = "snapshot \(reader.index.rawValue)"
    do {
      let remote = try await SnapshotKeyspace(reader, in: manifest, named: name)
      return SavedKeyspace(channels: remote) { try await remote.newest() }
    } catch let error as RPCError where error.status.code == .permissionDenied {
      throw ClientFailure(
        .refused,
        "\(ClientFailure(error).detail); a token from `streamdiff invite --operator` may read \(name)")
    }
  }
}
