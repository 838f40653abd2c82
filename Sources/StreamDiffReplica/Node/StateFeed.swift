import DequeModule
import StreamDiffCore
import StreamDiffStorage

/// Hands committed entries to the state, in order: those proposed here at once, others as far as the state has room.
struct StateFeed {
  private let queue: ApplyQueue
  private let limits: ReplicaLimits
  var traces: EntryTraces?
  /// The next entry for the state, and the last that is committed.
  private var next: LogIndex
  private(set) var committed: LogIndex
  /// Payload bytes handed to the state and not settled, as far as the node knows.
  private var unsettledBytes = 0

  /// Proposals that are in the log and not committed, in order: entries from `firstPending` on, all of its term.
  private var pending: Deque<Proposal> = []
  private var firstPending = EntryID.zero

  /// - Parameter applied: the last entry in the state.
  init(_ queue: ApplyQueue, applied: LogIndex, limits: ReplicaLimits) {
    (self.queue, self.limits, next, committed) = (queue, limits, applied + 1, applied)
  }

  /// Why nothing more is handed over: the next entry was written by a newer release, or its pack is damaged. It stays in the log.
  private(set) var obstacle: StorageError?

  /// Whether the state keeps up. Otherwise new proposals wait, which bounds memory.
  var keepsUp: Bool { obstacle != nil || next > committed && unsettledBytes < limits.queuedApplyBytes }

  /// The state is done with entries of so many bytes.
  mutating func settled(bytes: Int) { unsettledBytes -= bytes }

  /// - Parameter first: the entry of the first proposal.
  mutating func add(_ proposals: [Proposal], at first: EntryID) {
    if pending.isEmpty { firstPending = first }
    pending.append(contentsOf: proposals)
    traces?.proposed(proposals, at: first)
  }

  /// Answers the proposals whose entries are not committed. They may be one day: then they are entries without a proposer.
  mutating func loseProposals(_ reason: ReplicaError) {
    for proposal in pending { proposal.completion(.failure(reason)) }
    pending = []
  }

  func canReadNext(from log: NodeLog) -> Bool {
    (try? log.entries(from: next, through: committed, maximumBytes: limits.replayBytes)) != nil
  }

  /// Nothing follows.
  func close() { queue.close() }

  /// Hands over what it can.
  /// - Parameter last: the last committed entry; `nil` if that has not changed.
  mutating func advance(to last: LogIndex?, from log: NodeLog) throws(StorageError) {
    if let last { committed = last }
    while next <= committed, obstacle == nil {
      if !pending.isEmpty, next == firstPending.index {
        handOverPending()
      } else if unsettledBytes < limits.queuedApplyBytes {
        try replay(log)
      } else {
        return
      }
    }
  }

  private mutating func handOverPending() {
    let count = min(Int(committed + 1 - next), pending.count)
    var entries: [CommittedEntry] = []
    entries.reserveCapacity(count)
    for _ in 0..<count {
      let proposal = pending.removeFirst()
      entries.append(
        CommittedEntry(
          id: firstPending, command: proposal.command, encoded: proposal.payload,
          completion: proposal.completion))
      firstPending.index = firstPending.index + 1
    }
    apply(entries)
  }

  /// Reads some entries from the log and hands them over.
  private mutating func replay(_ log: NodeLog) throws(StorageError) {
    let last = pending.isEmpty ? committed : min(committed, LogIndex(firstPending.index.rawValue - 1))
    let entries: [LogEntry]
    do throws(StorageError) {
      entries = try log.entries(from: next, through: last, maximumBytes: limits.replayBytes)
    } catch  where error.isPackDamage {
      obstacle = error
      return queue.stop(at: error)
    }
    guard !entries.isEmpty else {
      throw StorageError(.damaged, "the log lacks entry \(next.rawValue), which is committed")
    }
    var committed: [CommittedEntry] = []
    committed.reserveCapacity(entries.count)
    for entry in entries {
      do throws(StorageError) {
        committed.append(
          CommittedEntry(
            id: entry.id, command: try Self.decode(entry), encoded: entry.encoded, completion: nil))
      } catch {
        guard error.code == .newerFormat else { throw error }
        obstacle = error
        break
      }
    }
    if !committed.isEmpty { apply(committed) }
    if let obstacle { queue.stop(at: obstacle) }
  }

  private mutating func apply(_ entries: [CommittedEntry]) {
    next = next + UInt64(entries.count)
    unsettledBytes += entries.reduce(0) { $0 + $1.bytes }
    traces?.committed(entries)
    queue.append(entries)
  }

  private static func decode(_ entry: LogEntry) throws(StorageError) -> Command {
    do {
      return try Command(decoding: entry.encoded)
    } catch  where error.code == .unknown {
      throw StorageError(
        .newerFormat, "a newer release wrote log entry \(entry.index.rawValue): \(error.detail)")
    } catch {
      throw StorageError(.damaged, "log entry \(entry.index.rawValue) holds no command: \(error.detail)")
    }
  }
}
