/// The caller's number for a linearizable read.
public struct ReadID: Hashable, Sendable {
  public let rawValue: UInt64
  public init(_ rawValue: UInt64) { self.rawValue = rawValue }
}

/// The answer to `RaftCore.read`.
public struct ReadAnswer: Hashable, Sendable {
  public var id: ReadID
  /// The read sees all earlier writes once this entry is applied; `nil` if leadership was lost before it was certain.
  public var index: LogIndex?

  public init(id: ReadID, index: LogIndex?) { (self.id, self.index) = (id, index) }
}

/// Reads that wait for proof that this replica still leads (ReadIndex, Ongaro §6.4).
///
/// A read may only use a heartbeat that left after the read came. All that wait when a round of heartbeats begins share
/// it; later ones wait for the next.
struct ReadQueue<Read: Sendable>: Sendable {
  /// Reads without a round yet.
  private var waiting: [Read] = []
  private var asked: [(round: UInt64, read: Read)] = []

  /// Whether a round should begin for those that wait: only one at a time, so that reads gather behind it.
  var needsRound: Bool { !waiting.isEmpty && asked.isEmpty }

  mutating func add(_ read: Read) { waiting.append(read) }

  mutating func begin(round: UInt64) {
    guard !waiting.isEmpty else { return }
    for read in waiting { asked.append((round, read)) }
    waiting.removeAll(keepingCapacity: true)
  }

  /// - Returns: the reads that a majority's answers to `round` confirm.
  mutating func confirm(round: UInt64) -> [Read] {
    guard let first = asked.first, first.round <= round else { return [] }
    let count = asked.firstIndex { $0.round > round } ?? asked.count
    defer { asked.removeFirst(count) }
    return asked.prefix(count).map(\.read)
  }

  mutating func confirmAll() -> [Read] {
    defer { (asked, waiting) = ([], []) }
    return asked.map(\.read) + waiting
  }

  /// All reads, without an index.
  consuming func abandon() -> [ReadAnswer] where Read == ReadAnswer {
    (asked.map(\.read) + waiting).map { ReadAnswer(id: $0.id, index: nil) }
  }
}
