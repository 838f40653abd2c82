/// What the Raft core asks of the log that its owner keeps. The log includes all entries that `takeReady` has returned,
/// durable or not, and excludes those that it said to truncate.
public protocol RaftLog {
  /// The first entry that was not dropped; one past `lastIndex` if there is none.
  var firstIndex: LogIndex { get }
  /// `firstIndex - 1` if there is no entry.
  var lastIndex: LogIndex { get }
  /// - Returns: `nil` outside `firstIndex - 1 ... lastIndex`.
  func term(at index: LogIndex) -> Term?
}

/// The end of a replica's log: entries that were not returned for writing yet, and how far the rest is durable.
struct LogTail: Sendable {
  private(set) var last: EntryID
  /// All entries up to this one are durable, and none of them is to be truncated.
  private(set) var durable: LogIndex
  private var entries: [LogEntry] = []
  private var truncation: LogIndex?

  /// Entries that were returned for writing and are not reported as durable.
  private struct Write {
    var number: UInt64
    var through: LogIndex
  }
  private var writes: [Write] = []

  init(last: EntryID) { (self.last, durable) = (last, last.index) }

  func term(at index: LogIndex, in log: some RaftLog) -> Term? {
    if index == last.index { return last.term }
    guard index < last.index else { return nil }
    guard let first = entries.first, index >= first.index else { return log.term(at: index) }
    return entries[Int(index - first.index)].term
  }

  /// Finds where two logs may part: terms never fall, so it needs few steps however long the log is.
  /// - Returns: the last entry at `index` or before it whose term is at most `term`; `nil` if that one was dropped.
  func lastEntry(through index: LogIndex, termAtMost term: Term, in log: some RaftLog) -> EntryID? {
    var low = LogIndex(log.firstIndex.rawValue - 1)
    var high = min(index, last.index)
    guard low <= high, var found = self.term(at: low, in: log), found <= term else { return nil }
    while low < high {
      let middle = low + (high - low + 1) / 2
      guard let candidate = self.term(at: middle, in: log) else { return nil }
      if candidate <= term {
        (low, found) = (middle, candidate)
      } else {
        high = LogIndex(middle.rawValue - 1)
      }
    }
    return EntryID(low, term: found)
  }

  mutating func append(_ payload: [UInt8], term: Term) { append(EncodedCommand(payload), term: term) }

  mutating func append(_ payload: EncodedCommand, term: Term) {
    last = EntryID(last.index + 1, term: term)
    entries.append(LogEntry(index: last.index, term: term, encoded: payload))
  }

  mutating func append(_ new: ArraySlice<LogEntry>) {
    guard let newLast = new.last else { return }
    entries.append(contentsOf: new)
    last = newLast.id
  }

  /// Removes entry `index` and all later ones. An entry in its place follows at once, by `append`.
  mutating func truncate(from index: LogIndex) {
    let kept = LogIndex(index.rawValue - 1)
    let firstUnwritten = entries.first?.index ?? last.index + 1
    if index >= firstUnwritten {
      entries.removeLast(Int(last.index + 1 - index))
    } else {
      entries.removeAll()
      truncation = min(truncation ?? index, index)
    }
    durable = min(durable, kept)
    // What is still being written does not count past this point, even if the same entries come back later.
    for position in writes.indices { writes[position].through = min(writes[position].through, kept) }
  }

  /// Moves what is to be written into `ready`.
  mutating func take(into ready: inout Ready) {
    guard !entries.isEmpty else { return }
    swap(&ready.entries, &entries)
    (ready.truncateFrom, truncation) = (truncation, nil)
    writes.append(Write(number: ready.number, through: last.index))
  }

  mutating func persisted(through number: UInt64) {
    let count = writes.firstIndex { $0.number > number } ?? writes.count
    for write in writes.prefix(count) { durable = max(durable, write.through) }
    writes.removeFirst(count)
  }
}
