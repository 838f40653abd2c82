package import StreamDiffCore

/// A record of a RocksDB WAL file, put together from its fragments (`RocksDBLogFragment`).
package enum ForeignWALRecord: Hashable, Sendable {
  /// - Parameter end: the position in the given bytes after the record.
  case record([UInt8], end: Int)
  case incomplete
  /// Not written yet, damaged, or compressed.
  case unreadable

  private typealias Fragment = RocksDBLogFragment

  /// - Parameter offset: where `bytes` begin in the file.
  package init(parsing bytes: [UInt8], at start: Int, offset: Int, fileNumber: UInt64) {
    var payload: [UInt8]?
    var position = start
    self = .incomplete
    while position < bytes.count {
      let rest = Fragment.blockBytes - (offset + position) % Fragment.blockBytes
      guard let fragment = Fragment(in: bytes, at: position) else { return }
      if rest < Fragment.headerBytes || rest < Fragment.recycledHeaderBytes && fragment.type == 0 {
        position += rest
        continue
      }
      guard fragment.payload.upperBound <= bytes.count else { return }
      let kind = fragment.type > 4 ? fragment.type - 4 : fragment.type
      guard (1...4).contains(kind), (kind <= 2) == (payload == nil), fragment.isValid(in: bytes),
        fragment.fileNumber == nil || fragment.fileNumber == UInt32(truncatingIfNeeded: fileNumber)
      else {
        self = .unreadable
        return
      }
      if payload == nil { payload = [] }
      payload?.append(contentsOf: bytes[fragment.payload])
      position = fragment.payload.upperBound
      if kind == 1 || kind == 4 {
        self = .record(payload ?? [], end: position)
        return
      }
    }
  }
}

/// What a RocksDB write batch touches in one column family.
///
///     sequence u64 | count u32 | operations: tag u8 | column family varint, for some tags | length-prefixed strings
package struct ForeignBatch: Sendable {
  /// One number for each operation, including those on other column families.
  package let sequences: Range<UInt64>
  package private(set) var keys: [ArraySlice<UInt8>] = []
  package private(set) var deletedRanges: [KeyRange] = []

  private enum Tag: UInt8 {
    case delete = 0, put = 1, merge = 2, logData = 3, familyDelete = 4, familyPut = 5, familyMerge = 6
    case singleDelete = 7, familySingleDelete = 8, noop = 13, familyRangeDelete = 14, rangeDelete = 15

    var namesFamily: Bool {
      [.familyDelete, .familyPut, .familyMerge, .familySingleDelete, .familyRangeDelete].contains(self)
    }
    var hasSecondString: Bool {
      ![.delete, .familyDelete, .singleDelete, .familySingleDelete].contains(self)
    }
  }

  /// - Returns: `nil` for a malformed batch, and for one with other operations, such as those of two-phase commits.
  package init?(decoding bytes: [UInt8], family: UInt32) {
    var reader = LittleEndianReader(bytes)
    guard let first = reader.u64(), first < 1 << 56, let count = reader.u32() else { return nil }
    sequences = first..<first + UInt64(count)
    var operations = 0
    while let byte = reader.u8() {
      guard let tag = Tag(rawValue: byte) else { return nil }
      if tag == .noop { continue }
      guard let id = tag.namesFamily ? reader.varint() : 0, let key = reader.string() else { return nil }
      if tag == .logData { continue }
      guard let second = tag.hasSecondString ? reader.string() : [] else { return nil }
      operations += 1
      guard id == family else { continue }
      if tag == .rangeDelete || tag == .familyRangeDelete {
        deletedRanges.append(KeyRange(from: Array(key), to: Array(second)))
      } else {
        keys.append(key)
      }
    }
    guard operations == count else { return nil }
  }
}

extension LittleEndianReader {
  fileprivate mutating func varint() -> Int? { varint64().flatMap { $0 <= UInt32.max ? Int($0) : nil } }

  fileprivate mutating func string() -> ArraySlice<UInt8>? {
    guard let count = varint() else { return nil }
    return take(count)
  }
}
