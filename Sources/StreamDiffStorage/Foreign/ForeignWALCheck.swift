/// Tells damage in a RocksDB WAL file from the incomplete record that a crash or a running writer leaves at its end.
///
/// RocksDB skips zeroed blocks, and takes a wrong length or any fault in a recycled file for the end of the file. It then returns
/// an older state without an error. `RocksDBLogFragment` describes the format.
package struct ForeignWALCheck {
  package enum Verdict: Hashable, Sendable {
    case complete
    /// The last record is incomplete. A recycled file never has this verdict, because old bytes follow its last record.
    case torn(offset: Int)
    /// Valid records follow an invalid one.
    case damaged(offset: Int)
  }

  private typealias Fragment = RocksDBLogFragment

  package static let blockBytes = RocksDBLogFragment.blockBytes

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
        position = fragment.payload.upperBound
      } else if let fragment, fragment.fileNumber != nil {
        // A record from the file's previous use.
        isRecycled = true
        firstInvalid = firstInvalid ?? offset + position
        position = fragment.payload.upperBound
      } else if Self.blockBytes - position < Fragment.recycledHeaderBytes,
        block[position...].allSatisfy({ $0 == 0 })
      {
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
    // Types from 9 on describe the file: its compression, timestamp sizes and predecessor.
    guard let fragment = Fragment(in: block, at: start),
      (1...11).contains(fragment.type) || fragment.type == 130 || fragment.type == 131
    else { return nil }
    return fragment.isValid(in: block, endingAt: end) ? fragment : nil
  }
}
