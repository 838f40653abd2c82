/// One message of the list of changes that precedes the operations of a pull. It has what the receiver's deletion guard and
/// its search for renames need: the deleted keys of a plain keyspace; a directory's changed records and added pieces.
///
/// Without a complete outline, the client ends the call, compares for the guard alone, and calls again. So does a
/// destination with partial files, because an outline omits the pieces that they hold, and would hide renames.
package struct ChangeOutline: Hashable, Sendable {
  package enum Action: UInt8, Sendable {
    case add
    case replace
    case delete
  }

  package struct Change: Hashable, Sendable {
    /// A piece or page has its short key.
    package let key: [UInt8]
    package let action: Action

    /// - Returns: `nil` for an operation that an outline omits.
    package init?(_ operation: PlannedOperation, in kind: KeyspaceKind) {
      action = operation.change == .delete ? .delete : operation.expectation == .absent ? .add : .replace
      let isContent = kind == .directory && ContentID(key: operation.key) != nil
      guard kind == .plain ? action == .delete : !isContent || action == .add else { return nil }
      key = isContent ? ContentID.shortened(operation.key) : operation.key
    }

    fileprivate init(key: [UInt8], action: Action) {
      self.key = key
      self.action = action
    }
  }

  /// In key order, after those of the previous message.
  package private(set) var changes: [Change] = []
  package var isLast = false
  private var keyBytes = 0

  package init() {}

  /// Whether the next change belongs in another message.
  package var isFull: Bool { keyBytes >= SyncLimits.keyBytesPerMessage }

  package mutating func append(_ change: Change) {
    changes.append(change)
    keyBytes += change.key.count
  }

  package var encoded: [UInt8] {
    var writer = PackedWriter()
    writer.append(isLast ? 1 : 0)
    var previous: [UInt8] = []
    for change in changes {
      writer.append(Int(change.action.rawValue))
      writer.append(key: change.key, after: &previous)
    }
    return writer.compressed
  }

  package init(decoding message: [UInt8]) throws(SyncProtocolError) {
    var reader = try PackedReader(compressed: message)
    isLast = try reader.number("last flag of an outline", atMost: 1) == 1
    var previous: [UInt8] = []
    while !reader.isAtEnd {
      guard !isFull else { throw SyncProtocolError(.limit, "an outline has over \(keyBytes) bytes of keys") }
      let number = try reader.number("action of a change", atMost: Int(UInt8.max))
      guard let action = Action(rawValue: UInt8(number)) else {
        throw .violation("an outline has the unknown action \(number)")
      }
      append(Change(key: try reader.key(after: &previous), action: action))
    }
  }
}
