import StreamDiffCore

/// Takes the entries of a directory in key order, and passes the pieces of each file on in file order. A restore then fills
/// its packs in the order in which pulls read them.
///
/// The pieces of one file wait in memory, and beyond `memoryBytes` in a file without a name. If that file would take more than
/// a quarter of the free disk space, they are passed on in several rounds.
package struct FileOrderedEntries {
  private struct Held {
    let digest: Digest
    let offset: Int
    let checksum: CRC32C
  }

  private static let memoryBytes: Int = 16 << 20
  /// Bounds the memory of `held`.
  private static let maximumPieces: Int = 1 << 17

  private let directory: String
  private var path: ArraySlice<UInt8> = []
  /// The record and the pages of the file at `path`.
  private var lists: [[UInt8]: [UInt8]] = [:]
  private var order: FileOrder = FileOrder()
  private var held: [[UInt8]: Held] = [:]
  /// The held values from `spilledBytes` on.
  private var buffer: [UInt8] = []
  private var spill: (file: SpillFile, limit: UInt64)?
  private var spilledBytes: Int = 0

  /// - Parameter directory: for the temporary file.
  package static func visit(
    _ batch: RestoreSource.Batch, spillingInto directory: String, _ visit: ExportReader.Visitor
  ) throws {
    var entries: FileOrderedEntries = FileOrderedEntries(directory: directory)
    try withoutActuallyEscaping(visit) { visit in
      try batch { key, value, digest in try entries.add(key, value, digest, visit) }
    }
    try entries.release(visit)
  }

  private init(directory: String) { self.directory = directory }

  private mutating func add(
    _ keyBytes: Span<UInt8>, _ value: Span<UInt8>, _ digest: Digest, _ visit: ExportReader.Visitor
  ) throws {
    let key: [UInt8] = keyBytes.withUnsafeBufferPointer { Array($0) }
    if DirectoryKey.path(of: key) != path {
      try release(visit)
      (path, lists) = (DirectoryKey.path(of: key), [:])
    }
    guard key.count == path.count + 2 + Digest.byteCount, key[path.count + 1] == DirectoryKey.pieceTag else {
      lists[key] = value.withUnsafeBufferPointer { Array($0) }
      return try visit(keyBytes, value, digest)
    }
    order.add([PlannedOperation(key: key, change: .put(valueBytes: value.count), expectation: .absent)])
    held[key] = Held(digest: digest, offset: spilledBytes + buffer.count, checksum: CRC32C(value.bytes))
    value.withUnsafeBufferPointer { buffer += $0 }
    if try held.count >= Self.maximumPieces || buffer.count >= Self.memoryBytes && !spillBuffer() {
      try release(visit)
    }
  }

  /// - Returns: `false` if the temporary file is at its limit.
  private mutating func spillBuffer() throws -> Bool {
    let file: SpillFile = try spill?.file ?? SpillFile(in: directory)
    let limit: UInt64 = spill?.limit ?? file.freeBytes / 4
    spill = (file, limit)
    guard spilledBytes + buffer.count <= limit else { return false }
    try file.file.write(buffer, at: UInt64(spilledBytes), path: file.path)
    spilledBytes += buffer.count
    buffer.removeAll(keepingCapacity: true)
    return true
  }

  private mutating func release(_ visit: ExportReader.Visitor) throws {
    while !order.isEmpty {
      let operations: [PlannedOperation] = try order.take(isEnd: true) { [lists] keys, visit in
        for (index, key) in keys.enumerated() {
          if let list = lists[key] { try visit(index, list.span.bytes) }
        }
      }
      for operation in operations {
        guard case .put(let count) = operation.change, let piece = held.removeValue(forKey: operation.key)
        else {
          preconditionFailure("the order of a file has a piece that was not added")
        }
        let (key, value): ([UInt8], [UInt8]) = (operation.key, try read(piece, bytes: count))
        try visit(key.span, value.span, piece.digest)
      }
    }
    buffer.removeAll(keepingCapacity: true)
    (spill, spilledBytes) = (nil, 0)
  }

  private func read(_ piece: Held, bytes count: Int) throws -> [UInt8] {
    let offset: Int = piece.offset
    guard offset < spilledBytes, let file = spill?.file else {
      return Array(buffer[(offset - spilledBytes)...].prefix(count))
    }
    var value: [UInt8] = [UInt8](repeating: 0, count: count)
    let found: Int = try value.withUnsafeMutableBytes {
      try file.file.read(into: $0, at: UInt64(offset), path: file.path)
    }
    guard found == count, CRC32C(value) == piece.checksum else {
      throw FileError(
        .changed, path: file.path, "a temporary file does not hold what was written: check the disk")
    }
    return value
  }
}
