/// Reads the stored entries of all keyspaces, including drafts and histories. The rules for reading versions are written
/// against this protocol, so that apply and readers share them.
public protocol EntrySource {
  associatedtype StoreError: Error

  /// The value of a key, checked against its digest; `nil` if the key is absent.
  func value(of key: [UInt8], in keyspace: KeyspaceRecord) throws(StoreError) -> [UInt8]?

  /// The first `limit` entries with `lower <= key < upper`, in key order.
  func entries(
    in keyspace: KeyspaceRecord, from lower: [UInt8], below upper: [UInt8], limit: Int
  ) throws(StoreError) -> [(key: [UInt8], value: [UInt8])]

  /// The error for stored data that is invalid.
  func damage(_ detail: String) -> StoreError
}

/// The undo records of a range of keys.
package struct UndoPage: Sendable {
  /// In ascending order of the users' keys.
  package var records: [(key: [UInt8], record: UndoRecord)]
  /// The lower bound of the next page; `nil` after the last one.
  package var next: [UInt8]?
}

/// In all of these, `history` is the hidden keyspace that belongs to the versioned one.
extension EntrySource {
  package func versionState(in history: KeyspaceRecord) throws(StoreError) -> VersionState {
    guard let state = try value(of: HistoryKey.state, in: history).flatMap(VersionState.init(decoding:))
    else { throw damage("keyspace \(history.name) has no valid state") }
    return state
  }

  /// - Returns: `nil` unless the version is retained.
  package func version(_ number: VersionNumber, in history: KeyspaceRecord) throws(StoreError)
    -> VersionRecord?
  {
    guard let bytes = try value(of: HistoryKey.version(number), in: history) else { return nil }
    return try version(decoding: bytes, in: history)
  }

  /// The retained versions, oldest first.
  package func versions(in history: KeyspaceRecord) throws(StoreError) -> [VersionRecord] {
    try entries(in: history, from: HistoryKey.versions, below: HistoryKey.versionsEnd, limit: .max)
      .map { entry throws(StoreError) in try version(decoding: entry.value, in: history) }
  }

  /// The total size of the keys and old values in a layer: what retaining that version costs. The head's layer belongs to
  /// the draft.
  package func replacedBytes(of layer: VersionNumber, in history: KeyspaceRecord) throws(StoreError) -> UInt64
  {
    var reader = LittleEndianReader(try value(of: HistoryKey.size(of: layer), in: history) ?? [])
    return reader.u64() ?? 0
  }

  /// What a key held in the version that reads `layers`; `nil` if the stored entry is still that.
  package func undoRecord(
    of key: [UInt8], layers: some Sequence<VersionNumber>, in history: KeyspaceRecord
  ) throws(StoreError) -> UndoRecord? {
    for layer in layers {
      guard let bytes = try value(of: HistoryKey.record(of: key, in: layer), in: history) else { continue }
      return try undoRecord(decoding: bytes, in: history)
    }
    return nil
  }

  /// The value that a record saved; `nil` if the key was absent.
  package func oldValue(of record: UndoRecord, in history: KeyspaceRecord) throws(StoreError) -> [UInt8]? {
    switch record {
    case .absent: return nil
    case .inline(let value): return value
    case .separate(let digest, let valueBytes, let layer):
      let value = try value(of: HistoryKey.value(digest, savedIn: layer), in: history)
      guard value?.count == valueBytes else {
        throw damage("keyspace \(history.name) lacks a value that \(layer) saved")
      }
      return value
    }
  }

  /// The records of several layers, merged: for each key that of the first layer that has one. A record may equal the
  /// stored entry, if the key was changed back.
  /// - Parameter limit: about how many records to read. A page that is not the last has at least one.
  package func undoRecords(
    layers: [VersionNumber], from lower: [UInt8], below upper: [UInt8]? = nil, limit: Int,
    in history: KeyspaceRecord
  ) throws(StoreError) -> UndoPage {
    let share = max(min(limit, 16), limit / max(1, layers.count))
    var records: [(key: [UInt8], record: UndoRecord)] = []
    var next: [UInt8]?
    for layer in layers {
      let found = try undoRecords(layer: layer, from: lower, below: next ?? upper, limit: share, in: history)
      if found.count == share, let last = found.last { next = last.key + [0] }
      records += found
    }
    guard layers.count > 1 else { return UndoPage(records: records, next: next) }
    var seen: Set<[UInt8]> = []
    records = records.filter { each in
      next.map { KeyOrder.precedes(each.key, $0) } ?? true && seen.insert(each.key).inserted
    }
    return UndoPage(records: records.sorted { KeyOrder.precedes($0.key, $1.key) }, next: next)
  }

  /// The first `limit` records of one layer with `lower <= key < upper`.
  private func undoRecords(
    layer: VersionNumber, from lower: [UInt8], below upper: [UInt8]?, limit: Int, in history: KeyspaceRecord
  ) throws(StoreError) -> [(key: [UInt8], record: UndoRecord)] {
    let prefix = HistoryKey.layer(layer)
    let end = upper.map { prefix + $0 } ?? HistoryKey.layer(layer.next)
    var start = prefix + lower.prefix(HistoryKey.stemBytes)
    var records: [(key: [UInt8], record: UndoRecord)] = []
    while records.count < limit, KeyOrder.precedes(start, end) {
      let wanted = limit - records.count
      let page = try entries(in: history, from: start, below: end, limit: wanted)
      for entry in page where records.count < limit {
        let key = Array(entry.key[HistoryKey.prefixBytes...])
        guard key.count == HistoryKey.stemBytes else {
          records.append((key, try undoRecord(decoding: entry.value, in: history)))
          continue
        }
        let tails = HistoryKey.tails(of: key, in: layer)
        let first = lower.starts(with: key) ? lower[key.count...] : []
        let last = upper.flatMap { $0.starts(with: key) ? $0[key.count...] : nil } ?? aboveAllTails[...]
        for tail in try entries(
          in: history, from: tails + first, below: tails + last, limit: limit - records.count)
        {
          records.append((key + tail.key[tails.count...], try undoRecord(decoding: tail.value, in: history)))
        }
      }
      guard page.count == wanted, let last = page.last else { break }
      start = last.key + [0]
    }
    return records
  }

  private func undoRecord(decoding bytes: [UInt8], in history: KeyspaceRecord) throws(StoreError)
    -> UndoRecord
  {
    guard let record = UndoRecord(decoding: bytes) else {
      throw damage("keyspace \(history.name) has an invalid undo record")
    }
    return record
  }

  private func version(decoding bytes: [UInt8], in history: KeyspaceRecord) throws(StoreError)
    -> VersionRecord
  {
    guard let record = VersionRecord(decoding: bytes) else {
      throw damage("keyspace \(history.name) has an invalid version record")
    }
    return record
  }
}

/// A tail is at most as long as the prefix that displaced it.
private let aboveAllTails = [UInt8](repeating: .max, count: HistoryKey.prefixBytes + 1)
