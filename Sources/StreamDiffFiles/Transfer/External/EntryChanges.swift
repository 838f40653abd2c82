import StreamDiffCore

/// Walks the covered keys of a destination and of the content that it is to get, in key order. Its methods block.
struct EntryChanges: Sendable {
  struct Entry {
    let key: [UInt8]
    var old: DigestRecord?
    var oldDeadline: KeyDeadline?
    /// `nil` also if the key is due.
    var new: DigestRecord?
    var newDeadline: KeyDeadline?
    /// Whether the destination's own deadline has passed, so that it removes the key by itself.
    var isExpiring = false
    /// Why the destination cannot take the new entry.
    var refusal: String?

    var needsWrite: Bool {
      guard refusal == nil else { return false }
      guard let new else { return old != nil && !isExpiring }
      return new.digest != old?.digest || newDeadline != oldDeadline
    }
  }

  /// What the destination does with deadlines.
  enum Expiry {
    /// It stores them, and this is its time.
    case carried(now: KeyDeadline)
    case refused(reason: String)
  }

  private static let batchOperations = 2048
  private static let batchBytes = 4 << 20

  private let before: ExternalContent
  private let deadlines: DeadlineTable
  private let expiry: Expiry
  private var old: RecordCursor
  private var new: RecordCursor

  /// - Parameter deadlines: those of the keys in `after`.
  init(from before: ExternalContent, to after: SortedEntries, deadlines: DeadlineTable, expiry: Expiry) {
    self.before = before
    self.deadlines = deadlines
    self.expiry = expiry
    old = RecordCursor(entries: before.entries)
    new = RecordCursor(entries: after)
  }

  mutating func next() throws -> Entry? {
    while let pair = try old.merge(&new) {
      guard before.covers(pair.key) else { continue }
      var entry = Entry(
        key: pair.key, old: pair.left, oldDeadline: before.deadlineTable[pair.key], new: pair.right,
        newDeadline: deadlines[pair.key])
      switch expiry {
      case .carried(let now):
        entry.isExpiring = entry.oldDeadline.isDue(at: now)
        if entry.newDeadline.isDue(at: now) { (entry.new, entry.newDeadline) = (nil, nil) }
      case .refused(let reason): if entry.newDeadline != nil { entry.refusal = reason }
      }
      return entry
    }
    return nil
  }

  /// The next puts or deletions, each expecting the old entry; empty at the end.
  mutating func nextBatch(deletions: Bool) throws -> [ExternalWrite] {
    var batch: [ExternalWrite] = []
    var bytes = 0
    while batch.count < Self.batchOperations, bytes < Self.batchBytes, let entry = try next() {
      guard entry.needsWrite, (entry.new == nil) == deletions else { continue }
      var operation = Operation(
        key: entry.key, expectation: entry.old.map { .digest($0.digest) } ?? .absent, change: .delete)
      operation.deadline = entry.newDeadline
      batch.append(ExternalWrite(operation: operation, oldDeadline: entry.oldDeadline))
      bytes += entry.key.count + (entry.old?.valueBytes ?? 0) + (entry.new?.valueBytes ?? 0)
    }
    if deletions { return batch }
    try new.entries.readValues(of: batch.map(\.operation.key)) { index, value in
      batch[index].operation.change = .put(value: value.withUnsafeBytes { Array($0) })
    }
    return batch
  }
}
