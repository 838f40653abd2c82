import StreamDiffCore

/// The paths that a keyspace had when a pull last made a directory equal to it. With them, the next pull can tell the
/// keyspace's files from those that only the directory has. Calls block.
///
/// The list is a hint beside the scan cache, and all failures are ignored. A wrong list yields a root that no sender knows.
///
///     format u8 | DirectoryContent.pathChecksum u64 | for each path, in key order:
///       CRC-32C of the path u32 | for a directory of an archive: length u32 | its record
///
/// An archive needs these records because any new file changes the time of its directory.
package struct AppliedPaths: Sendable {
  private static let format: UInt8 = 1
  /// Limits for the lists of all directories together.
  private static let maximumFiles = 256
  private static let maximumBytes = 256 << 20

  private let files: PrivateDirectory
  private let name: Digest

  init(in directory: String, named name: Digest) {
    files = PrivateDirectory(directory, suffix: ".paths")
    self.name = name
  }

  /// Takes time in proportion to the tree only if its paths have changed, or it is an archive.
  package func save(_ content: DirectoryContent) {
    let old = files.read(name, limit: Self.maximumBytes)
    var bytes = Self.header(of: content)
    let isArchive = content.entry([]) != nil
    guard isArchive || old?.starts(with: bytes) != true else { return }
    for entry in content.entries {
      bytes.append(littleEndian: CRC32C(entry.path).rawValue)
      guard isArchive, entry.kind == .directory else { continue }
      bytes.append(entry.record.encode(), prefix: .u32)
    }
    guard bytes != old else { return }
    if old == nil { files.prune(keepingFiles: Self.maximumFiles, bytes: Self.maximumBytes) }
    try? files.write(bytes, as: name, isDurable: false)
  }

  /// Finds how `content` has departed from the list.
  /// - Returns: `nil` if it has not, if it lacks a listed path, or if there is no list.
  func departures(of content: DirectoryContent) -> (added: [DirectoryEntry], former: [DirectoryEntry])? {
    let header = Self.header(of: content)
    let isArchive = content.entry([]) != nil
    guard let bytes = files.read(name, limit: Self.maximumBytes), bytes.first == Self.format,
      bytes.count > header.count, isArchive || !bytes.starts(with: header)
    else { return nil }
    var list = LittleEndianReader(Array(bytes.dropFirst(header.count)))
    var next = list.u32()
    var (added, former): ([DirectoryEntry], [DirectoryEntry]) = ([], [])
    for entry in content.entries {
      guard CRC32C(entry.path).rawValue == next else {
        added.append(entry)
        continue
      }
      if isArchive, entry.kind == .directory {
        guard let length = list.u32(), let encoded = list.take(Int(length)),
          let record = try? DirectoryRecord(decoding: Array(encoded), path: entry.path)
        else { return nil }
        if record != entry.record { former.append(DirectoryEntry(entry.path, record, content: .directory)) }
      }
      next = list.u32()
    }
    return next != nil || added.isEmpty && former.isEmpty ? nil : (added, former)
  }

  private static func header(of content: DirectoryContent) -> [UInt8] {
    [format] + [UInt8](littleEndian: content.pathChecksum)
  }
}
