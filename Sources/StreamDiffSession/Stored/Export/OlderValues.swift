import StreamDiffCore

/// Finds values by their entry digests in the older versions of one keyspace of an export. Its calls block.
package struct OlderValues: Sendable {
  private let reader: ExportReader
  /// The block that has each value.
  private var blocks: [Digest: Range<Int>] = [:]

  /// Reads all older versions once, and keeps about 100 bytes for each of their values.
  package init(of keyspace: KeyspaceName, in reader: ExportReader) throws {
    self.reader = reader
    for block in reader.versionSection?.blocks[keyspace]?.flatMap(\.self) ?? [] {
      for digest in try values(in: block).keys { blocks[digest] = block }
    }
  }

  package func values(of digests: [Digest]) throws -> [Digest: [UInt8]] {
    let wanted = Set(digests)
    var found: [Digest: [UInt8]] = [:]
    for block in Set(wanted.compactMap { blocks[$0] }) {
      for (digest, value) in try values(in: block) where wanted.contains(digest) { found[digest] = value }
    }
    return found
  }

  private func values(in block: Range<Int>) throws -> [Digest: [UInt8]] {
    var hasher = SHA256()
    var values: [Digest: [UInt8]] = [:]
    for change in try reader.changes(in: block) {
      if let digest = change.digested(using: &hasher).record?.digest { values[digest] = change.value }
    }
    return values
  }
}
