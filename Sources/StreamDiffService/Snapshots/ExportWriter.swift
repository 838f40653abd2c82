public import StreamDiffCore
import StreamDiffStorage
import StreamDiffWire

/// Returns whether an export includes an entry. In a directory keyspace it gets the path, so that files stay complete.
public typealias ExportFilter = @Sendable (_ keyspace: KeyspaceName, _ key: [UInt8]) -> Bool

/// Turns a view into the bytes of an export file. One thread reads the next batch while another compresses this one.
struct ExportWriter {
  fileprivate static let messageBytes = 1 << 20

  let view: StateView
  /// The keyspaces to export, as they are in `view`.
  let manifest: SnapshotManifest
  let group: GroupID?
  let filter: ExportFilter?
  let pool: ReadPool

  func write(to send: (ExportResponse) async throws -> Void) async throws {
    var written = manifest
    written.kind = filter == nil ? .export : .partialExport
    written.keyspaces = []
    var index = ExportIndex()
    var versions: [KeyspaceName: VersionNumber] = [:]
    var message = ExportResponse(data: ExportFormat.header, bytesRead: 0, bytesTotal: UInt64(manifest.bytes))
    try await send(message)
    for keyspace in manifest.keyspaces {
      let scan = try KeyspaceScan(view, keyspace, filter)
      var next = try await pool.run { try scan.next() }
      while let batch = next {
        async let following = pool.run { try scan.next() }
        let parts = try await pool.run { try batch.blocks.map { try ExportFormat.block($0.plain) } }
        message.data.removeAll(keepingCapacity: true)
        for (block, part) in zip(batch.blocks, parts) {
          index.add(blockOf: part.count, firstKey: block.firstKey, in: keyspace.name)
          message.data += part
        }
        message.bytesRead += UInt64(batch.bytesRead)
        try await send(message)
        next = try await following
      }
      written.keyspaces.append(try scan.finish())
      versions[keyspace.name] = try await pool.run { try view.version(of: keyspace.name)?.number }
    }
    let origin = ExportOrigin(group: group, term: view.term, epochs: view.epochs)
    var tail = ExportFormat.tail(
      index: index.encode(with: written, origin: origin, versions: versions), at: index.end)[...]
    while !tail.isEmpty {
      message.data = Array(tail.prefix(Self.messageBytes))
      tail = tail.dropFirst(Self.messageBytes)
      try await send(message)
    }
  }
}

/// Reads a keyspace in batches of blocks. It holds no iterator between two batches.
private final class KeyspaceScan: @unchecked Sendable {  // one call at a time
  struct Batch: Sendable {
    var blocks: [ExportBlock] = []
    var bytesRead = 0
  }

  private let view: StateView
  private let expected: SnapshotManifest.Keyspace
  private let record: KeyspaceRecord
  private let filter: ExportFilter?
  private var lower: [UInt8]? = []
  private var block = ExportBlock()
  private var entries = 0
  private var bytes = 0
  /// The tree of the entries that pass the filter.
  private var builder = MerkleTreeBuilder()
  private var hash = SHA256()

  init(_ view: StateView, _ expected: SnapshotManifest.Keyspace, _ filter: ExportFilter?) throws(StorageError)
  {
    guard let record = view.keyspace(named: expected.name) else {
      throw StorageError(.damaged, "the record of keyspace \(expected.name) is missing")
    }
    self.view = view
    self.expected = expected
    self.record = record
    self.filter = filter
  }

  func next() throws(StorageError) -> Batch? {
    guard let start = lower else { return nil }
    var batch = Batch()
    lower = try view.visitEntries(in: record, from: start) { key, value in
      entries += 1
      batch.bytesRead += key.count + value.count
      if includes(key, value) { block.append(key: key, value: value) }
      if block.isFull {
        batch.blocks.append(block)
        block = ExportBlock()
      }
      return batch.bytesRead < ExportWriter.messageBytes
    }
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

  private func includes(_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool {
    guard let filter else { return true }
    let copy = Array(key)
    // Without the record of its top directory, an archive would no longer be one.
    let isTop = record.kind == .directory && copy == DirectoryKey.top
    guard isTop || filter(record.name, record.kind == .directory ? DirectoryListing.path(of: copy) : copy)
    else {
      return false
    }
    let digest = EntryDigest.of(key: key.bytes, value: value.bytes, using: &hash)
    builder.append(key: copy, digest: digest, valueBytes: value.count)
    return true
  }
}
