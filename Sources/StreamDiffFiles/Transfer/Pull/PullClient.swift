import StreamDiffCore

/// What a pull reads a keyspace through: `StreamDiffClient` calls a server, and `StoredClient` needs none.
package protocol PullClient: TransferClient, ComparedReceiver {
  /// Connects, unless it is connected.
  func open() async throws
  /// Connects, and chooses the member that serves the reads of a keyspace.
  func prepareRead(of keyspace: KeyspaceName) async throws

  /// - Throws: `ClientFailure` if there is no such keyspace.
  func kind(of keyspace: KeyspaceName) async throws -> KeyspaceKind
  /// The root of the keyspace, if it is known without a session.
  var knownRoot: Digest? { get }
  /// Whether an earlier round of this pull has found an archive; `nil` if that is unknown.
  var wasArchive: Bool? { get }
  /// Earlier roots for which patches are known to exist.
  var patchedRoots: [Digest] { get }
  /// Whether several frames of a patch are decoded at once, which takes memory for each.
  var decodesAhead: Bool { get }

  /// Names the keyspace and the history or repository that has published a version; `nil` if no push has published it.
  func publisher(of keyspace: KeyspaceName, version: UInt64) async throws -> String?
  /// Whether the keyspace's versions continue those of a publisher.
  func isPublished(_ keyspace: KeyspaceName, by publisher: String) async throws -> Bool
  /// Whether the keyspace had this root when its first atomic push made it versioned, and still retains that content.
  func hasAdopted(_ root: Digest, in keyspace: KeyspaceName) async throws -> Bool

  /// The first entries whose keys follow `key`.
  func entries(after key: [UInt8], limit: Int, in keyspace: KeyspaceName) async throws
    -> [(key: [UInt8], value: [UInt8])]
  /// The first keys that follow `key`.
  func keys(after key: [UInt8], limit: Int, in keyspace: KeyspaceName) async throws -> [[UInt8]]
  /// Reads the records of paths, in any order. A path that is gone has none.
  func forEachRecord(
    of paths: [[UInt8]], in keyspace: KeyspaceName, _ visit: ([UInt8], DirectoryRecord) -> Void
  ) async throws

  /// Runs `body`, perhaps several times, with a client and a handshake for its sessions, and the deadlines of the very
  /// content that those find.
  func withContentAndDeadlines<Value>(
    of keyspace: KeyspaceName, _ handshake: Handshake,
    _ body: (any PullClient, Handshake, DeadlineTable) async throws -> Value
  ) async throws -> Value

  /// Makes `sink` equal to the keyspace.
  func pull(into sink: some SyncSink, options: ReceiverOptions) async throws -> SyncReport
}

extension PullClient {
  /// Whether a directory keyspace has this path.
  func hasEntry(_ path: [UInt8], in keyspace: KeyspaceName) async throws -> Bool {
    try await entries(after: path, limit: 1, in: keyspace).first?.key == DirectoryKey.record(path)
  }

  /// The path of the only entry of a directory keyspace.
  /// - Throws: `.refused` unless the keyspace holds exactly one regular file.
  func onlyFile(in keyspace: KeyspaceName) async throws -> [UInt8] {
    var records: [(path: [UInt8], value: [UInt8])] = []
    var after: [UInt8] = []
    while records.count < 2, let next = try await entries(after: after, limit: 1, in: keyspace).first {
      let path = DirectoryListing.path(of: next.key)
      if DirectoryKey.isRecord(next.key) { records.append((path, next.value)) }
      after = path + [0, 0xff]  // skips the path's pieces
    }
    guard records.count == 1,
      case .file = try DirectoryRecord(decoding: records[0].value, path: records[0].path).content,
      BytePath(records[0].path).parent.isEmpty
    else {
      throw ClientFailure(
        .refused,
        "\(keyspace) does not hold exactly one file: omit --file for all of it, or print one file with `get PATH`"
      )
    }
    return records[0].path
  }

  /// The root of a directory keyspace without its excluded paths, which a comparison with nothing finds.
  package func root(of keyspace: KeyspaceName, without exclusions: Exclusions, _ handshake: Handshake)
    async throws
    -> Digest
  {
    if exclusions.isEmpty, let knownRoot { return knownRoot }
    var question = Comparison(keyspace: keyspace, kind: .directory, detail: .ownPaths)
    question.handshake = handshake
    question.exclusionsThere = exclusions
    return try await compare(ComparedContent.nothing, question).position.content.root
  }
}

extension StreamDiffClient: PullClient {
  package func withContentAndDeadlines<Value>(
    of keyspace: KeyspaceName, _ handshake: Handshake,
    _ body: (any PullClient, Handshake, DeadlineTable) async throws -> Value
  ) async throws -> Value {
    try await withDeadlines(of: keyspace, handshake) { try await body($0, $1, $2) }
  }

  /// Only a session refuses a version with an unfinished push, so such a root counts as unknown.
  package var knownRoot: Digest? {
    guard let pin = connection.version, pin.followed != nil, !pin.version.hasUnfinishedPush else {
      return nil
    }
    return pin.version.root
  }
  package var wasArchive: Bool? { connection.version?.followed?.wasArchive.withLock { $0 } }
  package var patchedRoots: [Digest] { [] }
  package var decodesAhead: Bool { true }
}

extension ComparedReceiver {
  /// Compares nothing with a keyspace, which takes one round trip and only the right to pull.
  func greeting(for keyspace: KeyspaceName, kind: KeyspaceKind?) async throws -> Hello? {
    let question = Comparison(keyspace: keyspace, kind: kind, detail: .ownPaths)
    return try await compare(ComparedContent.nothing, question).receiver
  }
}
