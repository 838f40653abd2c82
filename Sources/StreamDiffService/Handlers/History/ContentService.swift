import NIOCore
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffFiles
import StreamDiffTransport
import StreamDiffWire

/// `streamdiff.v1.Snapshots/Read`, with which a client pushes a keyspace of a snapshot without downloading it.
struct ContentService: Sendable {
  /// Bounds the memory of a call, since a value may have 1 MiB.
  private static let valuesPerRead: Int = 16
  /// The record of a file of up to about 1 MB travels with its digest, which saves the client a round trip for that file.
  private static let shortRecordBytes: Int = 4 << 10

  let replica: Replica
  let keeper: SnapshotKeeper
  let pool: ReadPool

  @Sendable func read(_ stream: ServerStream) async throws {
    let heartbeat = StreamHeartbeat.begin(on: stream)
    defer { heartbeat.cancel() }
    let timeout = IdleTimeout()
    let status = GRPCStatus(.deadlineExceeded, "the read made no progress for \(SessionLimits.idle)")
    do {
      try await timeout.run(limit: SessionLimits.idle, timeout: status, on: stream) {
        let request = try ContentRequest(decoding: await stream.request())
        let name = try KeyValueService.keyspace(request.keyspace)
        guard let snapshot = try await keeper.read(stream.metadata, by: stream.peer, on: replica) else {
          throw GRPCStatus(.invalidArgument, "the call lacks the metadata \(SnapshotMetadata.index)")
        }
        try await snapshot.run(treeOf: name, progress: timeout) { view in
          var answer = Answer(stream: stream, timeout: timeout, pool: pool)
          try await read(request, of: name, in: view, into: &answer)
          try await answer.flush()
        }
      }
    } catch {
      throw RPCError(mapping: error)
    }
  }

  private func read(
    _ request: ContentRequest, of name: KeyspaceName, in view: StateView, into answer: inout Answer
  ) async throws {
    let subject: KeyspaceName = request.readsDeadlines ? name.deadlines : name
    func content(at version: VersionNumber?) async throws -> ReplicaContent {
      try await pool.run {
        guard let version else { return try ReplicaContent(view, keyspace: subject) }
        guard let pinned = try view.pinned(to: version, of: name) else {
          throw GRPCStatus(.unknownVersion(.number(version)), of: name)
        }
        return try ReplicaContent(pinned, keyspace: subject)
      }
    }
    switch request.part {
    case .history:
      guard let history = try await pool.run({ try view.taggedHistory(of: name) }) else { return }
      try await answer.add([
        ContentItem(value: history.encode()), ContentItem(value: history.ledger.encode()),
      ])
    case .leaves:
      let wanted = try await content(at: request.version)
      var known: MerkleTree?
      if let version = request.knownVersion { known = try await content(at: version).tree }
      try await answer.add(pool.run { [known] in Self.leaves(of: wanted.tree, unlessIn: known) })
      guard wanted.keyspace?.kind == .directory else { return }
      answer.files = try await replica.fileCounter.files(in: wanted, on: pool)
    case .records:
      try await readRecords(between: request.keys, of: content(at: request.version), into: &answer)
    case .values: try await readValues(of: request.keys, in: content(at: request.version), into: &answer)
    }
  }

  private static func leaves(of tree: MerkleTree, unlessIn known: MerkleTree?) -> [ContentItem] {
    var former: [[UInt8]: Digest] = [:]
    known?.forEachLeaf { former[$0.lower] = $0.digest }
    var items: [ContentItem] = []
    tree.forEachLeaf { leaf in
      guard former.removeValue(forKey: leaf.lower) != leaf.digest else { return }
      items.append(ContentItem(key: leaf.lower, value: leaf.encode()))
    }
    return items + former.keys.map { ContentItem(key: $0, value: []) }
  }

  private func readRecords(between bounds: [[UInt8]], of content: ReplicaContent, into answer: inout Answer)
    async throws
  {
    guard bounds.count.isMultiple(of: 2) else {
      throw GRPCStatus(.invalidArgument, "keys must have two bounds for each range")
    }
    for start in stride(from: 0, to: bounds.count, by: 2) {
      var rest = KeyRange(from: bounds[start], to: bounds[start + 1].isEmpty ? nil : bounds[start + 1])
      while !rest.isEmpty {
        let items = try await pool.run { [rest] in try Self.page(of: rest, in: content) }
        try await answer.add(items)
        guard items.count == SyncLimits.recordsPerRead, let last = items.last else { break }
        rest.lower = last.key + [0]
      }
    }
  }

  private static func page(of range: KeyRange, in content: ReplicaContent) throws -> [ContentItem] {
    var records: [DigestRecord] = []
    try content.readRecords(
      from: range.lower, to: range.upper, limit: SyncLimits.recordsPerRead, into: &records)
    var values: [[UInt8]] = records.map { $0.digest.bytes + [UInt8](littleEndian: UInt32($0.valueBytes)) }
    if content.keyspace?.kind == .directory {
      let short: [Int] = records.indices.filter {
        DirectoryKey.isRecord(records[$0].key) && records[$0].valueBytes <= shortRecordBytes
      }
      try content.readValues(of: short.map { records[$0].key }) { index, value in
        value.withUnsafeBytes { values[short[index]] += $0 }
      }
    }
    return zip(records, values).map { ContentItem(key: $0.key, value: $1) }
  }

  private func readValues(of keys: [[UInt8]], in content: ReplicaContent, into answer: inout Answer)
    async throws
  {
    guard zip([[]] + keys, keys).allSatisfy({ KeyOrder.precedes($0, $1) }) else {
      throw GRPCStatus(.invalidArgument, "keys must rise, and none may be empty")
    }
    for start in stride(from: 0, to: keys.count, by: Self.valuesPerRead) {
      let batch = Array(keys[start...].prefix(Self.valuesPerRead))
      let items: [ContentItem] = try await pool.run {
        var items: [ContentItem] = []
        try content.readValues(of: batch) {
          items.append(ContentItem(value: $1.withUnsafeBytes { Array($0) }))
        }
        return items
      }
      try await answer.add(items)
    }
  }
}

/// Divides the items of one call into messages.
private struct Answer {
  let stream: ServerStream
  let timeout: IdleTimeout
  let pool: ReadPool
  var files: Int = 0
  private var items: [ContentItem] = []
  private var bytes: Int = 0

  init(stream: ServerStream, timeout: IdleTimeout, pool: ReadPool) {
    self.stream = stream
    self.timeout = timeout
    self.pool = pool
  }

  mutating func add(_ added: [ContentItem]) async throws {
    items += added
    bytes += added.reduce(0) { $0 + $1.key.count + $1.value.count }
    if bytes >= ContentResponse.plainBytes { try await flush() }
  }

  /// Sends at least one message.
  mutating func flush() async throws {
    var rest: ArraySlice<ContentItem> = exchange(&items, with: [])[...]
    bytes = 0
    repeat {
      var response: ContentResponse
      (response, rest) = try await pool.run { [rest] in
        var unsent = rest
        let response = try ContentResponse(taking: &unsent)
        return (response, unsent)
      }
      response.files = files
      let message = response.encode()
      try await stream.reserveSpace(for: message.readableBytes)
      try await stream.send(message)
      timeout.touch()
    } while !rest.isEmpty
  }
}
