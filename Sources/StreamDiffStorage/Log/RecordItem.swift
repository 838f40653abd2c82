import StreamDiffCore

/// One item of a log record. A record is one group commit: one call writes it and one sync makes it durable.
///
/// ```text
/// record:  body length u32 | number of items u32 | items, one after another
/// item:    kind u8 | …
///   1 entry        index u64 | term u64 | payload length u32 | payload
///   2 hard state   term u64 | vote u64 | commit u64
///   3 truncation   first index removed u64 | term of the entry before it u64
///   4 seal         generation of the segment that follows u64; the last item of a segment
///   5 header       magic u64 | format u32 | sectors in the file u32 | first index u64
///                  | term of the entry before it u64; the first item of a segment, in record 0
///   6 state        number u64 | its base: index u64, term u64 | condition u8 | unjudged u8; in record 0, unless all
///                  of them are 0
///   7 placed entry index u64 | term u64 | pack u32 | bytes of its pieces u32 | payload length u32 | a `PlacedEntry`
/// ```
///
/// All integers are little-endian. A record starts at the beginning of a sector and fills the payloads of as many
/// consecutive sectors as it needs; the rest of the last one is zero.
enum RecordItem: Hashable {
  case entry(index: LogIndex, term: Term, payload: Range<Int>)
  case placedEntry(index: LogIndex, term: Term, pack: UInt32, pieceBytes: Int, payload: Range<Int>)
  case hardState(HardState)
  case truncation(from: LogIndex, previousTerm: Term)
  case seal(next: UInt64)
  case header(SegmentHeader)
  case state(StateRecord)

  /// For both kinds of entry.
  var entry: (index: LogIndex, term: Term, payload: Range<Int>)? {
    switch self {
    case .entry(let index, let term, let payload), .placedEntry(let index, let term, _, _, let payload):
      (index, term, payload)
    case .hardState, .truncation, .seal, .header, .state: nil
    }
  }

  static let recordHeadBytes = 8
  static let entryHeadBytes = 21
  static let hardStateBytes = 25
  static let truncationBytes = 17
}

/// Describes a segment, in its record 0.
struct SegmentHeader: Hashable {
  static let magic: UInt64 = 0x3130_474f_4c46_4453  // "SDFLOG01"
  static let format: UInt32 = 1

  /// Size of the file, in sectors.
  var sectors: UInt32
  /// Index of the next entry when the segment begins.
  var firstIndex: LogIndex
  /// Term of the entry before `firstIndex`.
  var previousTerm: Term
}

/// Reads the items of one record's body.
struct RecordParser {
  private let body: UnsafeRawBufferPointer
  private var position = 0
  private var remaining: UInt32

  init(_ body: UnsafeRawBufferPointer, items: UInt32) {
    self.body = body
    remaining = items
  }

  /// - Returns: `nil` at the end of the record.
  /// - Throws: when the bytes are no items. That is a bug of the writer, since their checksums are right.
  mutating func next() throws(Malformed) -> RecordItem? {
    guard remaining > 0 else {
      guard position == body.count else { throw Malformed() }
      return nil
    }
    remaining -= 1
    switch try integer(UInt8.self) {
    case 1:
      let index = try index()
      let term = try term()
      return .entry(index: index, term: term, payload: try payload())
    case 2:
      let term = try term()
      let vote = NodeID(try integer())
      return .hardState(HardState(term: term, vote: vote, commit: LogIndex(try integer())))
    case 3:
      let from = try index()
      return .truncation(from: from, previousTerm: try term())
    case 4: return .seal(next: try integer())
    case 5: return try header()
    case 6: return try state()
    case 7:
      return .placedEntry(
        index: try index(), term: try term(), pack: try integer(UInt32.self),
        pieceBytes: Int(try integer(UInt32.self)), payload: try payload())
    default: throw Malformed()
    }
  }

  private mutating func payload() throws(Malformed) -> Range<Int> {
    let length: Int = Int(try integer(UInt32.self))
    guard length <= body.count - position else { throw Malformed() }
    defer { position += length }
    return position..<position + length
  }

  private mutating func header() throws(Malformed) -> RecordItem {
    guard try integer(UInt64.self) == SegmentHeader.magic else { throw Malformed() }
    let format = try integer(UInt32.self)
    guard format == SegmentHeader.format else { throw Malformed(newerFormat: format) }
    let sectors = try integer(UInt32.self)
    let first = try index()
    return .header(
      SegmentHeader(sectors: sectors, firstIndex: first, previousTerm: try term()))
  }

  private mutating func state() throws(Malformed) -> RecordItem {
    var state = StateRecord()
    state.number = try integer()
    let base = EntryID(LogIndex(try integer()), term: try term())
    guard base.index <= .maximum else { throw Malformed() }
    state.base = base
    guard let condition = StateRecord.Condition(rawValue: try integer(UInt8.self)) else { throw Malformed() }
    state.condition = condition
    switch try integer(UInt8.self) {
    case 0: break
    case 1: state.isUnjudged = true
    default: throw Malformed()
    }
    return .state(state)
  }

  private mutating func index() throws(Malformed) -> LogIndex {
    let index = LogIndex(try integer())
    guard index > .zero, index <= .maximum else { throw Malformed() }
    return index
  }

  private mutating func term() throws(Malformed) -> Term {
    let term = Term(try integer())
    guard term <= .maximum else { throw Malformed() }
    return term
  }

  private mutating func integer<T: FixedWidthInteger & BitwiseCopyable>(
    _ type: T.Type = UInt64.self
  ) throws(Malformed) -> T {
    guard let value = T(littleEndian: body.bytes, at: position) else { throw Malformed() }
    position += MemoryLayout<T>.size
    return value
  }

  struct Malformed: Error {
    var newerFormat: UInt32?
  }
}
