public import StreamDiffCore
import StreamDiffStorage
import StreamDiffFiles
import StreamDiffWire

/// Returns whether an export includes an entry. In a directory keyspace it gets the path, so that files stay complete.
public typealias ExportFilter = @Sendable (_ keyspace: KeyspaceName, _ key: [UInt8]) -> Bool

/// Turns a view into the bytes of an export file. One thread reads the next batch while another compresses this one.
struct ExportWriter {
  /// A versioned keyspace whose newest version has been written.
  private struct History {
    let name: KeyspaceName
    /// Its place in the manifest.
    let position: Int
    let versions: TaggedHistory
    let filter: FilterDecisions?
  }

  fileprivate static let batchBytes: Int = 1 << 20
  /// Under a rate limit, the client hears nothing while a message waits for its turn.
  private static let messageBytes: Int = 128 << 10

  let content: ExportContent
  let group: GroupID?
  let filter: ExportFilter?
  let includesVersions: Bool
  let pool: ReadPool

  private var view: StateView { content.view }
  private var manifest: SnapshotManifest { content.manifest }

  func write(to send: (ExportResponse) async throws -> Void) async throws {
    var written = manifest
    written.kind = filter == nil ? .export : .partialExport
    written.keyspaces = []
    let format: ExportFormat.Version = manifest.deadlineCount > 0 ? .deadlines : .plain
    var index = ExportIndex(format)
    var versions: [KeyspaceName: VersionNumber] = [:]
    var histories: [History] = []
    var message = ExportResponse(
      data: ExportFormat.header(format), bytesRead: 0, bytesTotal: UInt64(manifest.storedBytes))
    try await send(message)
    for keyspace in manifest.keyspaces {
      var history = includesVersions ? try await pool.run { try content.history(of: keyspace.name) } : nil
      let decisions = filter.map {
        FilterDecisions($0, of: keyspace, in: view, remembers: history?.older.isEmpty == false)
      }
      let entries = try KeyspaceScan(view, keyspace, decisions?.includes)
      var exported = try await write(entries, &index, &message, to: send)
      if let deadlines = keyspace.deadlineKeyspace {
        let scan = try KeyspaceScan(view, deadlines, decisions?.includesNextDeadline)
        exported = exported.with(deadlines: try await write(scan, &index, &message, to: send).position)
      }
      if let newest = history?.head.number { history?.filter(newest, to: exported.position) }
      if let history {
        histories.append(
          History(
            name: keyspace.name, position: written.keyspaces.count, versions: history, filter: decisions))
      }
      written.keyspaces.append(exported)
      versions[keyspace.name] = try await pool.run { try view.version(of: keyspace.name)?.number }
    }
    let origin = ExportOrigin(group: group, term: view.term, epochs: view.epochs)
    let restored = try await pool.run { try view.lastVersions(of: manifest) }.filter {
      versions[$0.key]?.rawValue != $0.value.number
    }
    let encoded = index.encode(
      with: written, origin: origin, versions: versions, restored: restored, gaps: content.gaps)
    guard !histories.isEmpty else {
      return try await write(ExportFormat.tail(index: encoded, at: index.end), &message, to: send)
    }
    var section = ExportVersionWriter(index: encoded, at: index.end)
    message.versionsOffset = UInt64(section.start)
    try await write(section.index, &message, to: send)
    for history in histories { try await write(history, &section, &message, to: send) }
    try await write(section.tail, &message, to: send)
  }

  /// Sends at least one message, which counts as progress even if it is empty.
  /// - Parameter bytesRead: the stored bytes from which `bytes` were made.
  private func write(
    _ bytes: [UInt8], from bytesRead: Int = 0, _ message: inout ExportResponse,
    to send: (ExportResponse) async throws -> Void
  ) async throws {
    let (before, count) = (message.bytesRead, max(1, bytes.count))
    for start in stride(from: 0, to: count, by: Self.messageBytes) {
      message.data = Array(bytes[start...].prefix(Self.messageBytes))
      message.bytesRead = before + UInt64(bytesRead * min(count, start + Self.messageBytes) / count)
      try await send(message)
    }
  }

  private func write(
    _ history: History, _ section: inout ExportVersionWriter, _ message: inout ExportResponse,
    to send: (ExportResponse) async throws -> Void
  ) async throws {
    var exported: TaggedHistory = history.versions
    for (version, next) in zip(history.versions.versions, history.versions.versions.dropFirst()) {
      let scan = VersionScan(
        version, before: next.number, of: history.name, in: view, filter: history.filter?.includes)
      while let block = try await pool.run({ try scan.next() }) {
        if !block.isEmpty { section.add(block: block, of: version.number) }
        try await write(block, &message, to: send)
      }
      exported.filter(version.number, to: scan.position)
    }
    section.add(exported, ofKeyspace: history.position)
  }

  /// - Returns: the keyspace as it was exported.
  private func write(
    _ scan: KeyspaceScan, _ index: inout ExportIndex, _ message: inout ExportResponse,
    to send: (ExportResponse) async throws -> Void
  ) async throws -> SnapshotManifest.Keyspace {
    var next = try await pool.run { try scan.next() }
    while let batch = next {
      async let following = pool.run { try scan.next() }
      let parts = try await pool.run { try batch.blocks.map { try ExportFormat.block($0.plain) } }
      var bytes: [UInt8] = []
      bytes.reserveCapacity(parts.reduce(0) { $0 + $1.count })
      for (block, part) in zip(batch.blocks, parts) {
        index.add(blockOf: part.count, firstKey: block.firstKey, in: scan.expected.name)
        bytes += part
      }
      try await write(bytes, from: batch.bytesRead, &message, to: send)
      next = try await following
    }
    return try scan.finish()
  }
}

/// Asks a filter once about each entry of a keyspace, and gives the key's deadline the same answer. A filter that samples
/// would otherwise separate keys from their deadlines, or show in an older version what it hides in the newest.
private final class FilterDecisions {
  private let filter: ExportFilter
  private let keyspace: SnapshotManifest.Keyspace
  private let view: StateView
  /// One byte for each key that has a deadline, in key order.
  private var decisions: ArraySlice<Bool> = []
  /// The answer for each key or path; `nil` unless the export has older versions of the keyspace.
  private var answers: [[UInt8]: Bool]?

  init(
    _ filter: @escaping ExportFilter, of keyspace: SnapshotManifest.Keyspace, in view: StateView,
    remembers: Bool
  ) {
    answers = remembers ? [:] : nil
    self.filter = filter
    self.keyspace = keyspace
    self.view = view
  }

  func includes(_ key: [UInt8]) throws -> Bool {
    guard keyspace.kind == .plain else {
      // Without the record of its top directory, an archive would no longer be one.
      return key == DirectoryKey.top || ask(DirectoryListing.path(of: key))
    }
    let isIncluded = ask(key)
    if keyspace.deadlines != nil, try view.deadline(of: key, in: keyspace.name) != nil {
      decisions.append(isIncluded)
    }
    return isIncluded
  }

  private func ask(_ key: [UInt8]) -> Bool {
    if let answer = answers?[key] { return answer }
    let answer: Bool = filter(keyspace.name, key)
    answers?[key] = answer
    return answer
  }

  func includesNextDeadline(_ key: [UInt8]) throws -> Bool {
    guard let isIncluded = decisions.popFirst() else {
      throw StorageError(.damaged, "keyspace \(keyspace.name) has a deadline for a key that it lacks")
    }
    return isIncluded
  }
}

/// Reads a keyspace in batches of blocks. It holds no iterator between two batches.
private final class KeyspaceScan: @unchecked Sendable {  // one call at a time
  struct Batch: Sendable {
    var blocks: [ExportBlock] = []
    var bytesRead = 0
  }

  typealias Filter = (_ key: [UInt8]) throws -> Bool

  let expected: SnapshotManifest.Keyspace
  private let view: StateView
  private let record: KeyspaceRecord
  private let filter: Filter?
  private var lower: [UInt8]? = []
  private var block = ExportBlock()
  private var entries = 0
  private var bytes = 0
  /// The tree of the entries that pass the filter.
  private var builder = MerkleTreeBuilder()
  private var hash = SHA256()

  init(_ view: StateView, _ expected: SnapshotManifest.Keyspace, _ filter: Filter?) throws(StorageError) {
    guard let record = view.stored.keyspace(named: expected.name) else {
      throw StorageError(.damaged, "the record of keyspace \(expected.name) is missing")
    }
    self.view = view
    self.expected = expected
    self.record = record
    self.filter = filter
  }

  func next() throws -> Batch? {
    guard let start = lower else { return nil }
    var batch = Batch()
    var failure: (any Error)?
    lower = try view.visitEntries(in: record, from: start) { key, value in
      entries += 1
      batch.bytesRead += key.count + value.count
      do { if try includes(key, value) { block.append(key: key, value: value) } } catch {
        failure = error
        return false
      }
      if block.isFull {
        batch.blocks.append(block)
        block = ExportBlock()
      }
      return batch.bytesRead < ExportWriter.batchBytes
    }
    if let failure { throw failure }
    if lower == nil, !block.plain.isEmpty { batch.blocks.append(block) }
    bytes += batch.bytesRead
    return batch
  }

  /// - Returns: the keyspace as it was exported.
  func finish() throws(StorageError) -> SnapshotManifest.Keyspace {
    guard entries == expected.entries, bytes == expected.bytes else {
      throw StorageError(
        .damaged, "the entries of keyspace \(expected.name) differ from those that its root covers")
    }
    guard filter != nil else { return expected }
    let tree = exchange(&builder, with: MerkleTreeBuilder()).finish()
    return SnapshotManifest.Keyspace(
      name: record.name, kind: record.kind,
      position: KeyspacePosition(root: tree.root, entries: tree.count, bytes: tree.bytes),
      hasUnfinishedPush: expected.hasUnfinishedPush)
  }

  private func includes(_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) throws -> Bool {
    guard let filter else { return true }
    let copy = Array(key)
    guard try filter(copy) else { return false }
    let digest = EntryDigest.of(key: key.bytes, value: value.bytes, using: &hash)
    builder.append(key: copy, digest: digest, valueBytes: value.count)
    return true
  }
}
