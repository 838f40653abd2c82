/// The stored entries of one keyspace on one member, against which log entries are compressed. Calls may block.
package protocol EntryPatchBase: Sendable {
  /// The records with `lower <= key < upper` for each range in turn, at most `limit` in all.
  func records(in ranges: [(lower: [UInt8], upper: [UInt8]?)], limit: Int) throws -> [DigestRecord]

  /// - Parameter keys: in ascending order.
  /// - Returns: one value for each key; `nil` for an absent key.
  func values(of keys: [[UInt8]]) throws -> [[UInt8]?]
}

/// Names a stored entry that is part of a patch's base.
package struct BaseReference: Hashable, Sendable {
  /// What the entry adds to the prefixes of a patch.
  package enum Use: Int, Sendable {
    /// Its key and entry digest, which a deletion repeats.
    case digest
    /// Its key, entry digest and value.
    case entry
    /// Its value, as the base of new pieces.
    case piece
  }

  package var key: [UInt8]
  /// Whether `key` is the short key of a piece or page (`ContentID`).
  package var isShort: Bool
  package var use: Use

  package init(key: [UInt8], isShort: Bool = false, use: Use) {
    (self.key, self.isShort, self.use) = (key, isShort, use)
  }

  /// The keys that the reference may stand for.
  fileprivate var range: (lower: [UInt8], upper: [UInt8]?) {
    (key, key + (isShort ? [UInt8](repeating: .max, count: Digest.byteCount) : [0]))
  }

  /// An upper bound of the bytes that the entry adds to the prefixes.
  func prefixBytes(_ record: DigestRecord) -> Int {
    record.key.count + 48 + (use == .digest ? 0 : record.valueBytes)
  }
}

extension EntryPatchBase {
  /// Finds the record of each reference; `nil` for an absent entry. An ambiguous short key gets the first record.
  func resolve(_ references: [BaseReference]) throws -> [DigestRecord?] {
    let ranges = references.map(\.range).sorted { KeyOrder.precedes($0.lower, $1.lower) }
    var exact: [[UInt8]: DigestRecord] = [:]
    var shortened: [[UInt8]: DigestRecord] = [:]
    for record in try records(in: ranges, limit: 2 * references.count).reversed() {
      exact[record.key] = record
      shortened[ContentID.shortened(record.key)] = record
    }
    return references.map { $0.isShort ? shortened[$0.key] : exact[$0.key] }
  }
}

/// The bytes that precede the two frames of an `EntryPatch`.
struct EntryPatchPrefixes {
  private(set) var pieces: [UInt8] = []
  private(set) var operations: [UInt8] = []

  var byteCount: Int { pieces.count + operations.count }

  init(_ entries: [(reference: BaseReference, record: DigestRecord)], from base: some EntryPatchBase) throws {
    let read = entries.indices.filter { entries[$0].reference.use != .digest }
      .sorted { KeyOrder.precedes(entries[$0].record.key, entries[$1].record.key) }
    var values = [[UInt8]?](repeating: nil, count: entries.count)
    for (index, value) in zip(read, try base.values(of: read.map { entries[$0].record.key })) {
      values[index] = value
    }
    for ((reference, record), value) in zip(entries, values) {
      let expectation = Expectation.digest(record.digest)
      switch (reference.use, value) {
      case (.digest, _):
        try OperationEncoding.append(deleting: record.key, expecting: expectation, to: &operations)
      case (.entry, let value?):
        try OperationEncoding.append(put: record.key, expecting: expectation, value: value, to: &operations)
      case (.piece, let value?): pieces += value
      case (_, nil): throw EntryPatch.Miss("the base has no value for \(printable(record.key))")
      }
    }
  }

  /// Adds a new piece as a file's list has it, so that neither the list nor the piece's key carries its digest.
  mutating func addItem(for piece: Span<UInt8>) {
    unsafe SHA256.digest(piece.bytes).append(to: &operations)
    operations.append(littleEndian: UInt32(piece.count))
  }
}
