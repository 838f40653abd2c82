import Glibc

/// Follows the WAL files of another program's RocksDB and checks that no sequence number is missing.
///
/// RocksDB's `GetUpdatesSince` is not used. It reads a file from its start on every call, loses a file that a flush deletes, and
/// asserts that no batch is newer than the secondary instance, which a running primary can violate.
struct ForeignWALTail {
  /// An open file stays readable after the primary deletes it.
  private final class File {
    let number: UInt64
    var offset = 0
    private let descriptor: Int32

    init?(_ path: String, number: UInt64) {
      let descriptor = open(path, O_RDONLY | O_CLOEXEC)
      guard descriptor >= 0 else { return nil }
      self.descriptor = descriptor
      self.number = number
    }

    deinit { close(descriptor) }

    /// A failed read looks like the end of the file, and so shows up as a gap.
    func read(upTo size: Int) -> [UInt8] {
      [UInt8](unsafeUninitializedCapacity: size) { buffer, count in
        count = max(0, pread(descriptor, buffer.baseAddress!, size, offset))
      }
    }
  }

  private static let readBytes = 256 << 10
  /// A larger batch makes the rest of its file a gap.
  private static let maximumBatchBytes = 64 << 20
  private static let maximumFiles = 256

  private var files: [File] = []

  /// The paths of the WAL files in a directory, by number.
  static func list(_ directory: String) -> [UInt64: String] {
    var paths: [UInt64: String] = [:]
    for name in (try? PosixFileSystem().list(directory)) ?? [] where name.hasSuffix(".log") {
      if let number = UInt64(name.dropLast(4)) { paths[number] = "\(directory)/\(name)" }
    }
    return paths
  }

  mutating func openNewFiles(in directory: String) {
    var paths = Self.list(directory)
    let newest = files.last?.number
    guard paths.keys.contains(where: { $0 > newest ?? 0 }) else { return }
    if newest != nil { paths.merge(Self.list(directory + "/archive")) { $1 } }
    for (number, path) in paths.sorted(by: { $0.key < $1.key }) where number > newest ?? 0 {
      if let file = File(path, number: number) { files.append(file) }
      if files.count > Self.maximumFiles { files.removeFirst() }
    }
  }

  /// Visits the batches with these sequence numbers, and leaves later ones for the next call.
  /// - Returns: whether all of them were found and understood.
  mutating func read(_ sequences: Range<UInt64>, family: UInt32, _ visit: (ForeignBatch) -> Void) -> Bool {
    var next = sequences.lowerBound
    var isComplete = true
    while let file = files.first {
      let isAtEnd = Self.readRecords(of: file) { payload in
        guard let batch = ForeignBatch(decoding: payload, family: family) else {
          isComplete = false
          return true
        }
        guard batch.sequences.upperBound <= sequences.upperBound else { return false }
        guard batch.sequences.upperBound > next else { return true }
        if batch.sequences.lowerBound != next { isComplete = false }
        next = batch.sequences.upperBound
        visit(batch)
        return true
      }
      guard isAtEnd, files.count > 1 else { break }
      files.removeFirst()
    }
    return isComplete && next == sequences.upperBound
  }

  /// - Returns: `false` if `consume` declined a record.
  private static func readRecords(of file: File, _ consume: ([UInt8]) -> Bool) -> Bool {
    var size = readBytes
    while size <= maximumBatchBytes {
      let bytes = file.read(upTo: size)
      var position = 0
      defer { file.offset += position }
      records: while true {
        switch ForeignWALRecord(parsing: bytes, at: position, offset: file.offset, fileNumber: file.number) {
        case .record(let payload, let end):
          guard consume(payload) else { return false }
          position = end
        case .incomplete: break records
        case .unreadable: return true
        }
      }
      guard bytes.count == size else { break }
      if position == 0 { size *= 4 }
    }
    return true
  }
}
