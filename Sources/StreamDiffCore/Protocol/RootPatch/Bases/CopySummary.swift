/// Describes a copy that `publish` keeps by itself. It is small, so a publisher can read it without loading the copy's index.
///
///     "SDCOPY01" | keyspace digest | root | disk bytes u64 | 0 or 4,096 sums u32 | CRC32C of all that, u32
///
/// Integers are little-endian. The files fall into buckets by their paths, and each sum covers the content of one bucket.
package struct CopySummary: Equatable, Sendable {
  /// The files of a source, by bucket.
  package struct Buckets: Sendable {
    fileprivate var sums: [UInt32] = Array(repeating: 0, count: bucketCount)
    fileprivate var sizes: [UInt64] = Array(repeating: 0, count: bucketCount)

    package init() {}

    package mutating func add(file path: [UInt8], size: UInt64, pieces: [Digest]) {
      let name = CRC32C(path).rawValue
      let bucket = Int(name) % bucketCount
      sums[bucket] &+= pieces.reduce(name) { $0 &* 31 &+ UInt32(truncatingIfNeeded: $1.leadingWord) }
      sizes[bucket] += size
    }

    /// The size of the files that are new or changed since a copy, plus that of the other files in their buckets.
    package func changedBytes(since copy: CopySummary?) -> UInt64 {
      guard let old = copy?.sums, !old.isEmpty else { return sizes.reduce(0, +) }
      return sums.indices.filter { sums[$0] != old[$0] }.reduce(0) { $0 + sizes[$1] }
    }
  }

  package static let maximumBytes: Int = 4 * bucketCount + 128
  private static let bucketCount: Int = 4096
  private static let magic: [UInt8] = Array("SDCOPY01".utf8)

  /// Identifies the user and the keyspace's name, whatever the server's address is.
  package let keyspace: Digest
  package let root: Digest
  package let diskBytes: UInt64
  private let sums: [UInt32]

  /// - Parameter files: `nil` while the copy may lack some of them.
  package init(keyspace: Digest, root: Digest, diskBytes: UInt64, files: Buckets?) {
    self.keyspace = keyspace
    self.root = root
    self.diskBytes = diskBytes
    sums = files?.sums ?? []
  }

  /// - Returns: `nil` for a damaged file, or one of another format.
  package init?(decoding bytes: [UInt8]) {
    guard var reader = LittleEndianReader(file: bytes, magic: Self.magic),
      let keyspace = reader.digest(), let root = reader.digest(), let diskBytes = reader.u64(),
      diskBytes < 1 << 48
    else { return nil }
    self.keyspace = keyspace
    self.root = root
    self.diskBytes = diskBytes
    let count = reader.remaining > 0 ? Self.bucketCount : 0
    sums = (0..<count).map { _ in reader.u32() ?? 0 }
    guard encoded == bytes else { return nil }
  }

  package var isComplete: Bool { !sums.isEmpty }

  package var encoded: [UInt8] {
    var bytes = Self.magic + keyspace.bytes + root.bytes
    bytes.append(littleEndian: diskBytes)
    for sum in sums { bytes.append(littleEndian: sum) }
    return ChecksumPlace.last.adding(to: bytes)
  }
}
