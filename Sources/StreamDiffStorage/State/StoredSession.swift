import StreamDiffCore

/// Encodes session records as `StoreKey` describes them.
enum StoredSession {
  private static func encode(_ numbers: UInt64...) -> [UInt8] {
    var bytes: [UInt8] = []
    bytes.reserveCapacity(8 * numbers.count)
    for number in numbers { bytes.append(littleEndian: number) }
    return bytes
  }

  static func value(_ record: SessionRecord) -> [UInt8] {
    encode(
      record.lastOrdinal.rawValue, record.appliedIndex.rawValue, record.conflicts, record.conflictMask,
      record.fence.rawValue, record.used.index.rawValue, record.used.time.milliseconds)
  }

  /// - Returns: `nil` if the bytes are no record, or hold impossible numbers.
  static func record(_ id: SessionID, _ value: UnsafeRawBufferPointer) -> SessionRecord? {
    guard value.count == 56 else { return nil }
    let fields = (0..<7).compactMap { UInt64(littleEndian: value.bytes, at: 8 * $0) }
    var record = SessionRecord(
      id: id, used: SessionUse(index: LogIndex(fields[5]), time: LogTime(milliseconds: fields[6])))
    (record.lastOrdinal, record.appliedIndex) = (Ordinal(fields[0]), LogIndex(fields[1]))
    (record.conflicts, record.conflictMask) = (fields[2], fields[3])
    record.fence = LogIndex(fields[4])
    let lastIndex = max(record.appliedIndex, record.fence, record.used.index)
    guard record.lastOrdinal <= .maximum, record.conflicts <= fields[0], lastIndex <= .maximum else {
      return nil
    }
    return record
  }

  static func use(_ record: SessionRecord) -> (key: [UInt8], value: [UInt8]) {
    (
      StoreKey.sessionUse(record.used.index),
      record.id.bytes + encode(record.used.time.milliseconds)
    )
  }

  /// - Returns: `nil` if the bytes are no record of a use.
  static func use(
    _ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer
  ) -> (SessionID, SessionUse)? {
    guard key.count == StoreKey.sessionUses.count + 8, value.count == SessionID.byteCount + 8,
      let id = SessionID(bytes: Array(value[..<SessionID.byteCount])),
      let time = UInt64(littleEndian: value.bytes, at: SessionID.byteCount)
    else { return nil }
    let index = UInt64(
      bigEndian: key.loadUnaligned(fromByteOffset: StoreKey.sessionUses.count, as: UInt64.self))
    guard LogIndex(index) <= .maximum else { return nil }
    return (id, SessionUse(index: LogIndex(index), time: LogTime(milliseconds: time)))
  }

  static func value(_ writer: KeyspaceWriter) -> [UInt8] {
    writer.session.bytes + encode(writer.fence.rawValue) + Array(writer.name.utf8)
  }

  /// - Returns: `nil` if the bytes are no record of a writer.
  static func writer(_ value: UnsafeRawBufferPointer) -> KeyspaceWriter? {
    let head = SessionID.byteCount + 8
    guard head...head + KeyspaceWriter.maximumNameBytes ~= value.count,
      let session = SessionID(bytes: Array(value[..<SessionID.byteCount])),
      let fence = UInt64(littleEndian: value.bytes, at: SessionID.byteCount), LogIndex(fence) <= .maximum
    else { return nil }
    return KeyspaceWriter(
      session: session, fence: LogIndex(fence), name: String(decoding: value[head...], as: UTF8.self))
  }

  static func value(_ table: SessionTable) -> [UInt8] {
    encode(
      table.clock.milliseconds, table.idleSince.milliseconds, table.usedBefore.rawValue, UInt64(table.records)
    )
  }

  /// - Returns: `nil` if these bytes are no table.
  static func table(_ value: UnsafeRawBufferPointer) -> SessionTable? {
    guard value.count == 32 else { return nil }
    let fields = (0..<4).compactMap { UInt64(littleEndian: value.bytes, at: 8 * $0) }
    var table = SessionTable()
    (table.clock, table.idleSince) = (
      LogTime(milliseconds: fields[0]), LogTime(milliseconds: fields[1])
    )
    (table.usedBefore, table.records) = (LogIndex(fields[2]), Int(clamping: fields[3]))
    guard table.usedBefore <= .maximum, table.records <= Limits.sessionRecords else { return nil }
    return table
  }
}

extension EngineReads {
  func session(_ id: SessionID) throws(StorageError) -> SessionRecord? {
    try StoreKey.session(id).withBytes { (key) throws(StorageError) in
      try get(key) { (value) throws(StorageError) in
        guard let record = StoredSession.record(id, value) else {
          throw StorageError(.damaged, path: path, "the record of session \(id)")
        }
        return record
      }
    }
  }

  func sessionTable() throws(StorageError) -> SessionTable {
    guard let value = try systemRecord(StoreKey.sessionTable) else { return SessionTable() }
    guard let table = value.withBytes({ StoredSession.table($0) }) else {
      throw StorageError(.damaged, path: path, "the record of all sessions")
    }
    return table
  }
}

/// Iterates over recorded uses of sessions, the oldest first.
struct SessionUses {
  private let iterator: any EngineIterator
  private let path: String

  init(_ reads: any EngineReads) {
    iterator = reads.iterator(below: StoreKey.end(of: StoreKey.sessionUses))
    path = reads.path
  }

  /// - Returns: the first use at or after `index`.
  func first(from index: LogIndex) throws(StorageError) -> (SessionID, SessionUse)? {
    StoreKey.sessionUse(index).withBytes { iterator.seek($0) }
    return try current()
  }

  func next() throws(StorageError) -> (SessionID, SessionUse)? {
    iterator.next()
    return try current()
  }

  private func current() throws(StorageError) -> (SessionID, SessionUse)? {
    guard iterator.isValid else {
      try iterator.check()
      return nil
    }
    guard iterator.key.starts(with: StoreKey.sessionUses) else { return nil }
    guard let use = StoredSession.use(iterator.key, iterator.value) else {
      throw StorageError(.damaged, path: path, "the record of a session's use")
    }
    return use
  }
}
