/// Identifies one leadership of a group or a single server.
///
/// A term cannot do that, because a data directory that is put back from an older copy elects the same terms again.
public struct EpochID: RandomID {
  public let high: UInt64
  public let low: UInt64

  public init(high: UInt64, low: UInt64) {
    self.high = high
    self.low = low
  }
}

/// The part of the log from one leader's first entry to that of the next leader that records an epoch.
///
/// An epoch is stored as the `KeyspaceWriter` of a keyspace that is never created. Every release applies that record, includes
/// it in the group root, copies it in repairs and keeps it until a leader removes it, so epochs need no feature level.
///
///     keyspace ".epoch.ID" | session ID | fence: the first index | writer "term TERM after PREVIOUS"
package struct Epoch: Hashable, Sendable {
  package let id: EpochID
  package let start: LogIndex
  let term: Term
  /// The term of the entry before `start`.
  let previousTerm: Term

  /// - Returns: `nil` for the writer of an ordinary keyspace.
  init?(_ writer: KeyspaceWriter, of keyspace: KeyspaceName) {
    guard DisguisedRecord.epoch.reserves(keyspace) else { return nil }
    let id = EpochID(high: writer.session.high, low: writer.session.low)
    let words = writer.name.split(separator: " ")
    guard keyspace == id.keyspace, words.count == 4, words[0] == "term", words[2] == "after",
      let term = UInt64(words[1]), let previous = UInt64(words[3])
    else { return nil }
    self.id = id
    start = writer.fence
    self.term = Term(term)
    previousTerm = Term(previous)
  }

  /// `id 16 | start u64 | term u64 | previous term u64`, little-endian.
  func encode() -> [UInt8] {
    id.bytes + [start.rawValue, term.rawValue, previousTerm.rawValue].flatMap { [UInt8](littleEndian: $0) }
  }

  init?(reading reader: inout LittleEndianReader) {
    guard let id = reader.id(EpochID.self), let start = reader.u64(),
      let term = reader.u64(), let previous = reader.u64()
    else { return nil }
    self.id = id
    self.start = LogIndex(start)
    self.term = Term(term)
    previousTerm = Term(previous)
  }

  /// The command that begins an epoch. It must be the first entry of `term`, so that no index of the term has an earlier epoch.
  package static func opening(_ id: EpochID, term: Term, after previous: Term) -> Command {
    let request = WriterRequest(id.keyspace, writer: "term \(term.rawValue) after \(previous.rawValue)")
    return .openSession(SessionOpening(id.session, writes: request))
  }

  static func isOpened(by opening: SessionOpening) -> Bool {
    opening.writes?.keyspace == EpochID(high: opening.id.high, low: opening.id.low).keyspace
  }

  /// The command that removes this epoch from the state.
  var removal: Command { .leave(WriterLeave(id.keyspace, session: id.session, fence: start)) }
}

extension EpochID {
  fileprivate var keyspace: KeyspaceName { DisguisedRecord.epoch.name(self) }
  fileprivate var session: SessionID { SessionID(high: high, low: low) }
}
