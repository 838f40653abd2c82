import NIOCore
import StreamDiffCore
import StreamDiffService
import StreamDiffWire

extension EntryPoints {
  /// The export file. Most entries wrap their input in valid checksums, so that it reaches the parsers behind them.
  static let exports = [
    EntryPoint("export-file", maximumBytes: 20 << 10, cost: 2, seeds: { [(try? ExportSample.file()) ?? []] })
    {
      input, seen in try ExportSample.read(input, &seen)
    },
    EntryPoint(
      "export-stream", maximumBytes: 20 << 10, cost: 2, seeds: { [(try? ExportSample.file()) ?? []] }
    ) {
      input, seen in try ExportSample.stream(input, &seen)
    },
    EntryPoint("export-block", maximumBytes: 2048, cost: 2, seeds: { [ExportSample.block] }) {
      input, seen in try ExportSample.read(ExportSample.file(block: input), &seen)
    },
    EntryPoint("export-index", maximumBytes: 2048, cost: 2, seeds: { [ExportSample.index] }) {
      input, seen in try ExportSample.read(ExportSample.file(index: input), &seen)
    },
    EntryPoint("export-deadlines", maximumBytes: 2048, cost: 2, seeds: { [DeadlineSample.block] }) {
      input, seen in try DeadlineSample.read(DeadlineSample.file(block: input), &seen)
    },
    EntryPoint("export-index-2", maximumBytes: 2048, cost: 2, seeds: { [DeadlineSample.index] }) {
      input, seen in try DeadlineSample.read(DeadlineSample.file(index: input), &seen)
    },
    EntryPoint("snapshot-items", maximumBytes: 2048, seeds: { [[1, 0, 7, 2, 0, 0, 0, 8, 9]] }) {
      input, seen in
      let frame: [UInt8] = ChecksumPlace.last.adding(to: try BlockCodec.compress(input))
      var message: [UInt8] = [0x0a]
      message.append(varint: UInt64(frame.count))
      message += frame + [0x10]
      message.append(varint: UInt64(input.count))
      guard let items = try ContentResponse(decoding: ByteBuffer(bytes: message)).items() else { return }
      seen.note(count: items.count)
      var rest = items[...]
      try require(try ContentResponse(taking: &rest).items() == items, "items change on their way")
    },
  ]

  static var snapshotMessages: [any WireMessage] {
    let lease = SnapshotLease(id: "9f3c", index: LogIndex(7), holder: "127.0.0.1:1", remaining: .seconds(30))
    var proven = ProveResponse()
    proven.value = [1]
    proven.proof = MerkleProof(
      leaf: [proven.root], path: [MerkleProof.Step(sibling: proven.root, isLeft: true)])
    var content = ContentRequest(.records, of: "site")
    content.keys = [[1], []]
    return [
      content, SnapshotRequest(index: lease.index, lease: lease.id), proven,
      ExportRequest(isLocal: true, rollback: "users"),
      SnapshotResponse(
        snapshots: [ExportSample.manifest, DeadlineSample.manifest].map(SnapshotInfo.init), leases: [lease]),
      ViewResponse(
        LeasedView(
          lease: lease.id, manifest: ExportSample.manifest,
          origin: ExportOrigin(group: GroupID(high: 1, low: 2), term: Term(3), epochs: EpochHistory([:])),
          keptVersions: [.default: 10], isComplete: true)),
      ExportResponse(data: [1, 2], bytesRead: 3, bytesTotal: 4),
    ]
  }
}

/// An export of one block, in which each value equals its key.
private enum ExportSample {
  static let keys = ["a", "ab", "zebra"].map { Array($0.utf8) }

  static var manifest: SnapshotManifest {
    var hash = SHA256()
    var builder = MerkleTreeBuilder()
    for key in keys {
      builder.append(
        key: key, digest: EntryDigest.of(key: key, value: key, using: &hash), valueBytes: key.count)
    }
    let tree = builder.finish()
    let position = KeyspacePosition(root: tree.root, entries: tree.count, bytes: tree.bytes)
    return SnapshotManifest(
      index: LogIndex(7), kind: .export, created: 1,
      keyspaces: [.init(name: .default, kind: .plain, position: position, hasUnfinishedPush: true)])
  }

  static let block: [UInt8] = {
    var block = ExportBlock()
    for key in keys { key.withUnsafeBytes { block.append(key: $0, value: $0) } }
    return block.plain
  }()

  static let index: [UInt8] = {
    var index = ExportIndex(.plain)
    index.add(blockOf: 4096, firstKey: keys[0], in: .default)
    let id = SessionID(high: 1, low: 2)
    let writer = KeyspaceWriter(session: id, fence: LogIndex(1), name: "term 1 after 0")
    let epochs = EpochHistory([KeyspaceName(".epoch.\(id)")!: writer])
    let origin = ExportOrigin(group: GroupID(high: 3, low: 4), term: Term(1), epochs: epochs)
    return index.encode(with: manifest, origin: origin, versions: [.default: .first])
  }()

  static func file(block: [UInt8] = block, index: [UInt8] = index) throws -> [UInt8] {
    let body = try ExportFormat.header(.plain) + ExportFormat.block(block)
    return body + ExportFormat.tail(index: index, at: body.count)
  }

  static func stream(_ file: [UInt8], _ seen: inout Observation) throws {
    var stream = ExportStream(path: "export")
    var output: [UInt8] = []
    for start in stride(from: 0, to: file.count, by: 1367) {
      output += try stream.receive(Array(file[start...].prefix(1367)))
    }
    output += try stream.finish().rest
    try require(output == file, "the stream changed an export")
    try read(output, &seen)
  }

  static func read(_ file: [UInt8], _ seen: inout Observation) throws {
    let reader = try ExportReader(file, path: "export")
    var values: [[UInt8]] = []
    for keyspace in reader.manifest.keyspaces {
      try reader.read(keyspace) { _, value, _ in values.append(value.withUnsafeBufferPointer { Array($0) }) }
    }
    seen.note("accepted")
    if reader.content.reasonToKeep(reader.content) == nil { seen.note("supersedes itself") }
    try require(values == keys, "an export with other entries passed verification")
  }
}

/// `ExportSample` in format 2, with a deadline for its first and its last key.
private enum DeadlineSample {
  static let entries = [0, 2].map {
    (key: ExportSample.keys[$0], value: KeyDeadline(clamping: 1 << 40).bytes)
  }

  static var manifest: SnapshotManifest {
    var hash = SHA256()
    var builder = MerkleTreeBuilder()
    for (key, value) in entries {
      builder.append(
        key: key, digest: EntryDigest.of(key: key, value: value, using: &hash), valueBytes: value.count)
    }
    let tree = builder.finish()
    var manifest = ExportSample.manifest
    manifest.keyspaces[0] = manifest.keyspaces[0].with(
      deadlines: KeyspacePosition(root: tree.root, entries: tree.count, bytes: tree.bytes))
    return manifest
  }

  static let block: [UInt8] = {
    var block = ExportBlock()
    for (key, value) in entries {
      key.withUnsafeBytes { key in value.withUnsafeBytes { block.append(key: key, value: $0) } }
    }
    return block.plain
  }()

  static let index: [UInt8] = {
    var index = ExportIndex(.deadlines)
    for name in [KeyspaceName.default, .default.deadlines] {
      index.add(blockOf: 4096, firstKey: entries[0].key, in: name)
    }
    return index.encode(with: manifest, origin: nil)
  }()

  static func file(block: [UInt8] = block, index: [UInt8] = index) throws -> [UInt8] {
    let body =
      try ExportFormat.header(.deadlines) + ExportFormat.block(ExportSample.block) + ExportFormat.block(block)
    return body + ExportFormat.tail(index: index, at: body.count)
  }

  static func read(_ file: [UInt8], _ seen: inout Observation) throws {
    let reader = try ExportReader(file, path: "export")
    var values: [[UInt8]] = []
    for keyspace in reader.manifest.storedKeyspaces {
      try reader.read(keyspace) { _, value, _ in values.append(value.withUnsafeBufferPointer { Array($0) }) }
    }
    seen.note("accepted")
    try require(
      values == ExportSample.keys + entries.map(\.value), "an export with other deadlines passed verification"
    )
  }
}
