import Glibc
import StreamDiffCore

/// The pieces of files that a pull wrote, by the stamps that these files had afterwards.
///
/// `StampTrust` rejects such a stamp: an edit may have come just before it was taken, or within the same clock tick. A scan
/// that finds the stamp therefore still reads the file, but only compares it with the fingerprint of the bytes that the pull
/// wrote. That takes a fraction of the time of cutting and hashing. `StampTrust` then judges this read like any other.
package struct WrittenFiles: Sendable {
  /// For a smaller file, remembering costs about as much as it saves.
  static let leastBytes: UInt64 = 64 << 10

  private var files: [FileStamp: FileContent] = [:]
  /// Takes the size of each read that `confirm` makes.
  var advance: @Sendable (FileStamp, UInt64) -> Void = { _, _ in }

  /// Whether the next scan gains more from `written` than it costs to write the cache of all of `content` now. Encoding an
  /// entry takes as long as cutting and hashing 1 KiB, and encoding a piece at most a 64th of hashing it.
  static func repays(_ written: [DirectoryEntry], saving content: DirectoryContent) -> Bool {
    let bytes = written.reduce(0) { $0 + ($1.file?.size ?? 0) }
    return bytes > UInt64(content.entries.count) << 10 + content.fileBytes / 64
  }

  /// Takes note of an entry that `awaitsConfirmation`, and ignores others.
  mutating func add(_ entry: DirectoryEntry) {
    if entry.awaitsConfirmation, let stamp = entry.stamp { files[stamp] = entry.file }
  }

  mutating func add(_ other: WrittenFiles) { files.merge(other.files) { own, _ in own } }

  /// Reads `file` if a pull wrote one with this stamp.
  /// - Returns: its content with the checksums of the pieces, or `nil` if it must be cut and hashed.
  func confirm(_ file: OpenFile, _ stamp: FileStamp) -> FileContent? {
    guard !files.isEmpty, let expected = files[stamp], expected.size == stamp.size,
      StampTrust.isReliable(file),
      let content = expected.confirmed(in: file, advance: { advance(stamp, $0) }),
      (try? file.status(path: "")).map(FileStamp.init) == stamp
    else { return nil }
    return content
  }
}

extension DirectoryEntry {
  /// Whether the entry belongs in `WrittenFiles`.
  var awaitsConfirmation: Bool { !isCacheable && stamp != nil && file?.fingerprint != nil }
}

extension DirectoryContent {
  /// The files among `paths` that a pull has written with a fingerprint, with their present stamps.
  func writtenEntries(among paths: Set<[UInt8]>, in directory: RootedDirectory) -> [DirectoryEntry] {
    func isWritten(_ entry: DirectoryEntry) -> Bool { entry.stamp == nil && entry.file?.fingerprint != nil }
    // A lookup costs about as much as passing 16 entries.
    let written =
      paths.count > entries.count / 16
      ? entries.filter(isWritten) : paths.compactMap { entry($0) }.filter(isWritten)
    guard !written.isEmpty, StampTrust.isReliable(directory.root) else { return [] }
    // In key order, in which parent directories stay open.
    return written.inKeyOrder(by: \.path).compactMap { entry in
      guard let status = try? directory.status(of: entry.path) else { return nil }
      var entry = entry
      entry.stamp = FileStamp(status)
      return entry
    }
  }

  /// The content for the scan cache, with the result of `writtenEntries`.
  func stamping(_ written: [DirectoryEntry]) -> DirectoryContent {
    var entries = Array(entries)
    for entry in written {
      let index = entries.partitioningIndex { !KeyOrder.precedes($0.path, entry.path) }
      if index < entries.count, entries[index].hasSameRecord(as: entry) { entries[index] = entry }
    }
    return DirectoryContent(entries, refreshing: tree)
  }
}

extension FileContent {
  private static let readBytes = 8 * FastCDC.maximum

  /// Reads `file` and compares it with the fingerprint.
  fileprivate func confirmed(in file: OpenFile, advance: (UInt64) -> Void) -> FileContent? {
    let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: Self.readBytes, alignment: 64)
    defer { buffer.deallocate() }
    var found = FileFingerprint()
    var buffered: Range<UInt64> = 0..<0
    let content = withChecksums { piece in
      let end = piece.offset + UInt64(piece.length)
      if end > buffered.upperBound {
        // The ordinary read reports errors.
        let count = (try? file.read(into: buffer, at: piece.offset, path: "")) ?? 0
        advance(piece.offset - buffered.lowerBound)
        buffered = piece.offset..<piece.offset + UInt64(count)
        guard end <= buffered.upperBound else { return nil }
      }
      let start = Int(piece.offset - buffered.lowerBound)
      let bytes = UnsafeRawBufferPointer(rebasing: buffer[start..<start + piece.length])
      found.add(bytes.bytes, at: piece.offset)
      return CRC32C(bytes.bytes)
    }
    return found == fingerprint ? content : nil
  }
}
