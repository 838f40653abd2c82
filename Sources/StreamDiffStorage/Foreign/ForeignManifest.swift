import StreamDiffCore

/// The counters in a RocksDB MANIFEST. Its records have the format of ``ForeignWALRecord``, and consist of tagged fields. The
/// counters come before the lists of files, of which only the first number is read.
package struct ForeignManifest: Hashable, Sendable {
  /// Files with this or a higher number were created after the last record.
  package private(set) var nextFileNumber: UInt64 = 0
  /// The sequence number up to which the tables contain the writes.
  package private(set) var lastSequence: UInt64 = 0
  /// The owner has not deleted any WAL file with this or a higher number. Versions before 7.1 do not record it.
  package private(set) var oldestLogToKeep: UInt64?
  /// The WAL files that a flush has started. Flushes that overlap with other work are missing.
  package private(set) var logsOfFlushes: Set<UInt64> = []

  private enum Tag: UInt64 {
    case comparator = 1, logNumber = 2, nextFileNumber = 3, lastSequence = 4, previousLogNumber = 9
    case oldestLogToKeep = 10, newTable = 103, highestColumnFamily = 203, databaseID = 8193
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
    var log: UInt64?
    while let tag = reader.varint64().flatMap(Tag.init), let value = reader.varint64() {
      switch tag {
      case .comparator, .databaseID: guard reader.take(Int(clamping: value)) != nil else { return }
      case .nextFileNumber: nextFileNumber = max(nextFileNumber, value)
      case .lastSequence: lastSequence = max(lastSequence, value)
      case .logNumber: log = value
      case .oldestLogToKeep: oldestLogToKeep = max(oldestLogToKeep ?? 0, value)
      case .previousLogNumber, .highestColumnFamily: break
      case .newTable:
        // A flush takes two numbers in a row, for the next WAL file and for its table. A recovery records the number of a WAL
        // file that never existed, but takes more numbers after its table.
        if let log, let table = reader.varint64(), table == log &+ 1, nextFileNumber == log &+ 2 {
          logsOfFlushes.insert(log)
        }
        return
      }
    }
  }
}
