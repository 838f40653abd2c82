import StreamDiffCore

/// The counters in a RocksDB MANIFEST. Its records have the format of ``ForeignWALRecord``, and consist of tagged fields. The
/// counters come before the lists of files, which are not read.
package struct ForeignManifest: Hashable, Sendable {
  /// Files with this or a higher number were created after the last record.
  package private(set) var nextFileNumber: UInt64 = 0
  /// The sequence number up to which the tables contain the writes.
  package private(set) var lastSequence: UInt64 = 0

  private enum Tag: UInt64 {
    case comparator = 1, logNumber = 2, nextFileNumber = 3, lastSequence = 4, previousLogNumber = 9
    case oldestLogToKeep = 10, highestColumnFamily = 203, databaseID = 8193
  }

  /// Reads up to the first record that is incomplete or invalid.
  package init(parsing bytes: [UInt8]) {
    var position = 0
    while case .record(let payload, let end) = ForeignWALRecord(
      parsing: bytes, at: position, offset: 0, fileNumber: 0)
    {
      apply(payload)
      position = end
    }
  }

  private mutating func apply(_ record: [UInt8]) {
    var reader = LittleEndianReader(record)
    while let tag = reader.varint64().flatMap(Tag.init), let value = reader.varint64() {
      switch tag {
      case .comparator, .databaseID: guard reader.take(Int(clamping: value)) != nil else { return }
      case .nextFileNumber: nextFileNumber = max(nextFileNumber, value)
      case .lastSequence: lastSequence = max(lastSequence, value)
      case .logNumber, .previousLogNumber, .oldestLogToKeep, .highestColumnFamily: break
      }
    }
  }
}
