import StreamDiffCore
import Testing
import StreamDiffSession

@Suite struct ExportDeadlineTests {
  private typealias Entries = [(key: [UInt8], value: [UInt8])]

  private static let deadline = KeyDeadline(clamping: 1).bytes

  private static func position(of entries: Entries) -> KeyspacePosition {
    var builder = MerkleTreeBuilder()
    var hash = SHA256()
    for (key, value) in entries {
      builder.append(
        key: key, digest: EntryDigest.of(key: key, value: value, using: &hash), valueBytes: value.count)
    }
    let tree = builder.finish()
    return KeyspacePosition(root: tree.root, entries: tree.count, bytes: tree.bytes)
  }

  /// Verifies an export of the keys 2, 4 and 6, whose checksums and roots are right. Each entry has a block of its own.
  private func verify(deadlines: Entries) throws {
    let entries: Entries = [([2], []), ([4], []), ([6], [])]
    var file = ExportFormat.header(.deadlines)
    var index = ExportIndex(.deadlines)
    for (name, entries) in [(KeyspaceName.default, entries), (.default.deadlines, deadlines)] {
      for (key, value) in entries {
        var block = ExportBlock()
        key.withUnsafeBytes { key in value.withUnsafeBytes { block.append(key: key, value: $0) } }
        let part = try ExportFormat.block(block.plain)
        index.add(blockOf: part.count, firstKey: key, in: name)
        file += part
      }
    }
    let keyspace = SnapshotManifest.Keyspace(
      name: .default, kind: .plain, position: Self.position(of: entries))
    let manifest = SnapshotManifest(
      index: .zero, kind: .export, created: 0,
      keyspaces: [keyspace.with(deadlines: Self.position(of: deadlines))])
    file += ExportFormat.tail(index: index.encode(with: manifest, origin: nil), at: index.end)
    let reader = try ExportReader(file, path: "export")
    for keyspace in reader.manifest.storedKeyspaces { try reader.read(keyspace) { _, _, _ in } }
  }

  @Test("an export passes verification only if it has the key of every deadline", arguments: 1..<128)
  func subsets(mask: Int) throws {
    let keys = (1...7 as ClosedRange<UInt8>).filter { mask >> ($0 - 1) & 1 == 1 }
    let deadlines: Entries = keys.map { ([$0], Self.deadline) }
    if keys.allSatisfy({ $0.isMultiple(of: 2) }) { return try verify(deadlines: deadlines) }
    let damage = #expect(throws: ExportDamage.self) { try verify(deadlines: deadlines) }
    #expect(damage?.description.contains("for a key that it lacks") == true)
  }

  @Test("a value that is no deadline is damage", arguments: [[], [1], [UInt8](repeating: 0, count: 8)])
  func invalid(value: [UInt8]) {
    #expect(throws: ExportDamage.self) { try verify(deadlines: [([2], value)]) }
  }
}
