import StreamDiffCore

/// Tells damage in a RocksDB WAL file from the incomplete record that a crash or a running writer leaves at its end.
///
/// RocksDB skips zeroed blocks, and takes a wrong length or any fault in a recycled file for the end of the file. It then returns
/// an older state without an error. ``ForeignWALRecord`` describes the format.
package struct ForeignWALCheck {
  package enum Verdict: Hashable, Sendable {
    case complete
    /// The last record is incomplete. A recycled file never has this verdict, because old bytes follow its last record.
    case torn(offset: Int)
    /// Valid records follow an invalid one.
    case damaged(offset: Int)
  }

  private struct Fragment {
    var type: UInt8
    /// `nil` if the type has no file number.
    var fileNumber: UInt32?
    var end: Int
  }

  package static let blockBytes = 32 << 10

  private let fileNumber: UInt32
  private var offset = 0
  private var isRecycled = false
  private var isDamaged = false
  private var firstInvalid: Int?
  /// Where the record begins whose last fragment is still to come.
  private var openRecord: Int?

  package init(fileNumber: UInt64) { self.fileNumber = UInt32(truncatingIfNeeded: fileNumber) }

  package var verdict: Verdict {
    if isDamaged, let firstInvalid { return .damaged(offset: firstInvalid) }
    guard !isRecycled, let start = openRecord ?? firstInvalid else { return .complete }
    return .torn(offset: start)
  }

  /// Takes the next block of the file. Only the last one may be shorter than `blockBytes`.
  package mutating func add(block: [UInt8]) {
    defer { offset += block.count }
    var position = 0
    while position < block.count, !isDamaged {
      let fragment = Self.fragment(in: block, at: position)
      if let fragment, fragment.fileNumber == fileNumber || fragment.fileNumber == nil && !isRecycled {
        accept(fragment, at: offset + position)
        position = fragment.end
      } else if let fragment, fragment.fileNumber != nil {
        // A record from the file's previous use.
        isRecycled = true
        firstInvalid = firstInvalid ?? offset + position
        position = fragment.end
      } else if Self.blockBytes - position < 11, block[position...].allSatisfy({ $0 == 0 }) {
        return
      } else {
        if firstInvalid == nil {
          firstInvalid = offset + position
          // The last record of a file can be complete although its length is wrong.
          isDamaged = Self.fragment(in: block, at: position, endingAt: block.count) != nil
        }
        position += 1
      }
    }
  }

  private mutating func accept(_ fragment: Fragment, at start: Int) {
    isDamaged = firstInvalid != nil
    isRecycled = isRecycled || fragment.fileNumber != nil
    if [2, 6].contains(fragment.type) { openRecord = start }
    if [4, 8].contains(fragment.type) { openRecord = nil }
  }

  /// The fragment at `start`, if its checksum is valid.
  /// - Parameter end: overrides the length in the fragment's header.
  private static func fragment(in block: [UInt8], at start: Int, endingAt end: Int? = nil) -> Fragment? {
    guard start + 7 <= block.count else { return nil }
    let type = block[start + 6]
    // Types from 9 on describe the file: its compression, timestamp sizes and predecessor.
    guard (1...11).contains(type) || type == 130 || type == 131 else { return nil }
    let hasNumber = (5...8).contains(type) || type == 11 || type == 131
    let payload = start + (hasNumber ? 11 : 7)
    let end = end ?? payload + (Int(block[start + 4]) | Int(block[start + 5]) << 8)
    guard payload <= end, end <= block.count else { return nil }
    var header = LittleEndianReader(block[start..<payload])
    guard header.u32() == CRC32C(block.span.extracting(start + 6..<end).bytes).masked else { return nil }
    _ = header.take(3)
    return Fragment(type: type, fileNumber: header.u32(), end: end)
  }
}
