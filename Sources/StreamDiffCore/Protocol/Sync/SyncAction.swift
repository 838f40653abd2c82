/// What a sync machine asks its caller to do, in this order.
public enum SyncAction: Hashable, Sendable {
  case send(SyncMessage)
  /// Read digest records of this side's content; report them with `recordsRead`.
  case readRecords(RecordRequest)
  /// Sender: these operations make the receiver's content equal to ours; keys rise within a round. The caller
  /// fetches the values, writes the operations, and reports them with `operationsTaken`.
  case plan([PlannedOperation])
  /// Sender: when all planned operations are written, flush, and end the patch with a last chunk.
  /// Receiver: seal after the operations of the patch; report the result with `sealed`.
  case seal
  /// The machine will ask for nothing more. A sender half-closes.
  case finish(SyncOutcome)

  public var isFinish: Bool { if case .finish = self { true } else { false } }
}

/// A page of digest records that a machine needs of its own side's content.
///
/// The caller reads the ranges in their order and stops after `SyncLimits.recordsPerRead` records, or
/// once it has read `SyncLimits.keyBytesPerRead` bytes of keys, but not before one record. It responds
/// with `recordsRead(id, records, isEnd:)`, where `isEnd` means that all ranges are exhausted.
public struct RecordRequest: Hashable, Sendable {
  public let id: UInt64
  /// Rising and apart.
  public let ranges: [KeyRange]
}

/// Pages through ranges, one request at a time.
struct RecordCursor: Sendable {
  private(set) var request: RecordRequest

  init(_ ranges: [KeyRange], id: UInt64) { request = RecordRequest(id: id, ranges: ranges) }

  /// Moves past a page.
  /// - Returns: `false` when it was the last.
  mutating func advance(past records: [DigestRecord], isEnd: Bool) -> Bool {
    guard !isEnd else { return false }
    guard let last = records.last else { preconditionFailure("a page of records is empty, yet not the last") }
    let next = last.key + [0]
    var rest = request.ranges.drop { $0.ends(before: next) }
    guard !rest.isEmpty else { return false }
    let first = rest.startIndex
    if KeyOrder.precedes(rest[first].lower, next) { rest[first].lower = next }
    request = RecordRequest(id: request.id + 1, ranges: Array(rest))
    return true
  }
}

/// What a keyspace contains at a log index.
public struct SyncPosition: Hashable, Sendable {
  public var index: LogIndex
  public var content: KeyspacePosition

  public init(index: LogIndex, content: KeyspacePosition) {
    self.index = index
    self.content = content
  }
}

extension MerkleTree {
  package var position: KeyspacePosition { KeyspacePosition(root: root, entries: count, bytes: bytes) }
}

/// How a session ended. Positions are the receiver's; in a session that found equal roots at once, the
/// index is that of the side that has a log.
public enum SyncOutcome: Hashable, Sendable {
  /// The roots were equal at once; no operation was sent.
  case equal(SyncPosition)
  /// The seal found the sender's content. (Without comparison: any content.)
  case sealed(SyncPosition, rounds: Int, conflicts: UInt64)
  /// Other writers changed the receiver's content in each of `SyncLimits.rounds` rounds.
  case differs(SyncPosition, rounds: Int, conflicts: UInt64)
  /// Compare only: `differences` operations would make the receiver's content equal.
  case compared(SyncPosition, differences: Int)
}
