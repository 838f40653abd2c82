import CLinux
import Glibc
import StreamDiffCore

extension PiecePlacer {
  /// A new file whose pieces are all at hand. It needs no `FileAssembly`, so any thread can create, write and close it.
  struct WholeFile: Sendable {
    enum Source: Sendable {
      /// The operations of a run, and the pieces among them in the file's order.
      case operations([UInt8], pieces: [DirectoryRun.Value])
      /// A temporary file that has all pieces.
      case placed(directory: OpenFile, name: [UInt8], PlacedContent)
    }

    struct Written: Sendable {
      let content: FileContent
      /// `false` where the file system does not keep the mode.
      let hasMode: Bool
    }

    let path: [UInt8]
    let record: DirectoryRecord
    let items: [DirectoryRecord.Item]
    let source: Source
    let directory: OpenFile
    /// The number in its temporary name.
    let temporary: UInt64
    /// Whether it gets its own name instead of that one.
    let isNamed: Bool

    var name: [UInt8] { isNamed ? Array(BytePath(path).name) : TemporaryName.make(temporary) }

    /// Blocks.
    /// - Parameter tree: the destination's path, for errors.
    /// - Returns: `nil` if the name cannot be had. Nothing has changed then.
    /// - Throws: after it has removed the file.
    func write(in tree: String) throws(FileError) -> Written? {
      defer { extendLifetime(directory) }
      do throws(FileError) {
        guard let file = try open(in: tree) else { return nil }
        let content = try fill(file, in: tree)
        let mode = record.restorable(withPrivileges: false).mode
        return Written(content: content, hasMode: try file.setMode(mode, path: shown(in: tree)))
      } catch {
        remove()
        throw error
      }
    }

    func remove() { directory.removeEntry(name) }

    private func shown(in tree: String) -> String { "\(tree)/\(printable(path))" }

    private func open(in tree: String) throws(FileError) -> OpenFile? {
      let name = name
      guard case .placed(let origin, let oldName, _) = source else {
        return directory.openEntry(name[...], O_WRONLY | O_CREAT | O_EXCL | O_NOFOLLOW)
      }
      defer { extendLifetime(origin) }
      let noReplace: UInt32 = 1
      let moved = withCString(oldName) { old in
        withCString(name) { renameat2(origin.descriptor, old, directory.descriptor, $0, noReplace) }
      }
      guard moved == 0 else { return nil }
      guard let file = directory.openEntry(name[...], O_RDONLY | O_NOFOLLOW) else {
        throw .system("open", path: shown(in: tree))
      }
      return file
    }

    private func fill(_ file: OpenFile, in tree: String) throws(FileError) -> FileContent {
      switch source {
      case .placed(_, _, let placed):
        return FileContent(pieces: placed.pieces.map(\.piece))
      case .operations(let operations, let values):
        return try operations.withUnsafeBufferPointer { bytes throws(FileError) in
          try write(values, of: UnsafeRawBufferPointer(bytes), to: file, in: tree)
        }
      }
    }

    private func write(
      _ values: [DirectoryRun.Value], of bytes: UnsafeRawBufferPointer, to file: OpenFile, in tree: String
    ) throws(FileError) -> FileContent {
      let parts: [UnsafeRawBufferPointer] = values.map { $0.bytes(in: bytes) }
      try file.write(gathering: parts, at: 0, path: shown(in: tree))
      // A deployment knows its files by their stamps.
      let hasFingerprint = !isNamed && record.size >= WrittenFiles.leastBytes
      var fingerprint = FileFingerprint()
      var pieces: [FileContent.Piece] = []
      pieces.reserveCapacity(parts.count)
      var offset: UInt64 = 0
      for (item, value) in zip(items, values) {
        let part = value.bytes(in: bytes)
        let checksum = value.checksum ?? CRC32C(part.bytes)
        pieces.append(
          FileContent.Piece(
            digest: item.digest, offset: offset, length: item.length, checksum: checksum))
        if hasFingerprint { fingerprint.add(part.bytes, at: offset) }
        offset += UInt64(part.count)
      }
      var content = FileContent(pieces: pieces)
      content.fingerprint = hasFingerprint ? fingerprint : nil
      return content
    }
  }
}
