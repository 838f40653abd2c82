import DequeModule
import StreamDiffCore
import StreamDiffStorage

/// The log as the node uses it: the last entries stay in memory too, for members that keep up and for the state.
struct NodeLog {
  let disk: WriteAheadLog
  /// Payload bytes that stay in memory; 0 where there are no other members.
  private let capacity: Int
  private var recent: Deque<LogEntry> = []
  private var recentBytes = 0

  init(_ disk: WriteAheadLog, capacity: Int) { (self.disk, self.capacity) = (disk, capacity) }

  /// Takes what is to be written next, which can be read from now on.
  mutating func prepare(_ ready: Ready) {
    guard capacity > 0 else { return }
    if let first = ready.truncateFrom {
      while let last = recent.last, last.index >= first {
        recentBytes -= last.encoded.count
        recent.removeLast()
      }
    }
    recent.append(contentsOf: ready.entries)
    recentBytes += ready.entries.reduce(0) { $0 + $1.encoded.count }
  }

  /// Writes what `prepare` has taken, and makes it durable with one sync.
  /// - Parameter committed: the last entry that the state may have: a restart applies as much at once, without a leader.
  mutating func write(_ ready: Ready, committed: LogIndex) throws(StorageError) {
    if let hardState = ready.hardState {
      try disk.save(hardState)
    } else if capacity > 0, committed > disk.hardState.commit {
      try disk.save(HardState(term: disk.hardState.term, vote: disk.hardState.vote, commit: committed))
    }
    // One record holds the truncation and the term that caused it.
    if let first = ready.truncateFrom { try disk.truncate(from: first) }
    if !ready.entries.isEmpty { try disk.append(ready.entries) }
    try disk.sync()
    while recentBytes > capacity, let first = recent.popFirst() { recentBytes -= first.encoded.count }
  }

  /// Entries after `previous` that are still in memory.
  /// - Returns: at least one, and no more than `maximumBytes` of payload after it; `nil` if the first is on disk alone.
  func recentEntries(after previous: LogIndex, maximumBytes: Int) -> [LogEntry]? {
    guard let start = recent.first?.index, previous + 1 >= start else { return nil }
    return prefix(of: recent[Int(previous + 1 - start)...], through: .maximum, maximumBytes)
  }

  /// - Returns: entries from `first` on, at most through `last`: at least one, and no more than `maximumBytes` of payload after
  ///   it. Empty if the log no longer has the first.
  func entries(from first: LogIndex, through last: LogIndex, maximumBytes: Int) throws(StorageError)
    -> [LogEntry]
  {
    guard let start = recent.first?.index, first >= start else {
      guard first >= disk.firstIndex else { return [] }
      return try disk.entries(first..<min(last, disk.lastIndex) + 1, maximumBytes: maximumBytes)
    }
    return prefix(of: recent[Int(first - start)...], through: last, maximumBytes)
  }

  private func prefix(of recent: Deque<LogEntry>.SubSequence, through last: LogIndex, _ maximumBytes: Int)
    -> [LogEntry]
  {
    var (entries, bytes): ([LogEntry], Int) = ([], 0)
    for entry in recent {
      bytes += entry.encoded.count
      guard entry.index <= last, entries.isEmpty || bytes <= maximumBytes else { break }
      entries.append(entry)
    }
    return entries
  }
}
