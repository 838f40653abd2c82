/// Finds the committed pages in the write-ahead log of a SQLite database, as SQLite does when it recovers one.
///
///     header: magic | format | page size | checkpoint number | salt 1 | salt 2 | checksum 1 | checksum 2
///     frame:  page number | pages in the database, or 0 before a commit | salt 1 | salt 2 | checksum 1 | checksum 2 | page
///
/// Each field is a big-endian u32. See section 4 of https://www.sqlite.org/fileformat2.html.
package struct SQLiteLog: Sendable {
  package static let headerBytes: Int = 32
  package static let frameHeaderBytes: Int = 24
  package static let smallestPage: Int = 512
  /// What SQLite appends to a database's name for its write-ahead log, and for its rollback journal.
  package static let suffixes: [String] = ["-wal", "-journal"]
  package static let databaseHeader: [UInt8] = Array("SQLite format 3".utf8) + [0]
  /// A rollback journal starts with these bytes only while the database may hold a part of its transaction.
  package static let hotJournalHeader: [UInt8] = [0xd9, 0xd5, 0x05, 0xf9, 0x20, 0xa1, 0x63, 0xd7]

  /// The offset of the byte in a database's header that is 2 in WAL mode, and 1 otherwise.
  package static let versionOffset: Int = 18

  /// With the lowest bit set, the checksums read big-endian words.
  private static let magic: UInt32 = 0x377f_0682
  private static let format: UInt32 = 3_007_000

  package let pageSize: Int
  /// For each page number, the index of the frame with its last committed content.
  package private(set) var committedFrames: [UInt32: Int] = [:]

  private let isBigEndian: Bool
  private let salt: [UInt8]
  private var checksum: (UInt32, UInt32) = (0, 0)
  private var uncommittedFrames: [UInt32: Int] = [:]
  private var frameCount: Int = 0
  private var databasePages: UInt32 = 0

  /// - Returns: `nil` for a header that SQLite would not accept.
  package init?(header: [UInt8]) {
    guard header.count == Self.headerBytes, Self.word(header, at: 0) & ~1 == Self.magic,
      Self.word(header, at: 4) == Self.format
    else { return nil }
    pageSize = Int(Self.word(header, at: 8))
    guard pageSize.nonzeroBitCount == 1, (Self.smallestPage...65536).contains(pageSize) else { return nil }
    isBigEndian = header[3] & 1 == 1
    salt = Array(header[16..<24])
    sum(header, in: 0..<24)
    guard checksum == (Self.word(header, at: 24), Self.word(header, at: 28)) else { return nil }
  }

  package var frameBytes: Int { Self.frameHeaderBytes + pageSize }

  package func offset(ofFrame index: Int) -> UInt64 { UInt64(Self.headerBytes + index * frameBytes) }

  /// Takes the next frame.
  /// - Returns: `false` if the log has ended before it. Such a frame is torn, or remains from an earlier log.
  package mutating func add(frame: [UInt8]) -> Bool {
    guard frame.count == frameBytes, frame[8..<16].elementsEqual(salt) else { return false }
    sum(frame, in: 0..<8)
    sum(frame, in: Self.frameHeaderBytes..<frameBytes)
    let page = Self.word(frame, at: 0)
    guard page > 0, checksum == (Self.word(frame, at: 16), Self.word(frame, at: 20)) else { return false }
    uncommittedFrames[page] = frameCount
    frameCount += 1
    let pages = Self.word(frame, at: 4)
    guard pages > 0 else { return true }
    let mayShrink = pages < databasePages || uncommittedFrames.keys.contains { $0 > pages }
    committedFrames.merge(uncommittedFrames) { _, later in later }
    uncommittedFrames = [:]
    if mayShrink { committedFrames = committedFrames.filter { $0.key <= pages } }
    databasePages = pages
    return true
  }

  private mutating func sum(_ bytes: [UInt8], in range: Range<Int>) {
    for offset in stride(from: range.lowerBound, to: range.upperBound, by: 8) {
      let first = Self.word(bytes, at: offset)
      let second = Self.word(bytes, at: offset + 4)
      checksum.0 &+= (isBigEndian ? first : first.byteSwapped) &+ checksum.1
      checksum.1 &+= (isBigEndian ? second : second.byteSwapped) &+ checksum.0
    }
  }

  private static func word(_ bytes: [UInt8], at offset: Int) -> UInt32 {
    var word: UInt32 = 0
    for index in offset..<offset + 4 { word = word << 8 | UInt32(bytes[index]) }
    return word
  }
}
