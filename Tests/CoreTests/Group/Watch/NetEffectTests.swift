import StreamDiffCore
import Testing
@testable import CoreSupport

private typealias Entries = [[UInt8]: [UInt8]]

/// A random log with retried batches and conditional writes, and the content after each entry.
private struct AppliedLog {
  private(set) var batches: [OperationBatch] = []
  private(set) var changes: [AppliedChange?] = []
  private(set) var states: [Entries] = [[:]]

  init(entries: Int, using random: inout SplitMix64) throws {
    var machine = StateMachine()
    var store = MemoryStore()
    let session = SessionID(using: &random)
    var sent: [Operation] = []
    for number in 1...entries {
      let repeated = Int.random(in: 0...min(3, sent.count), using: &random)
      let first = sent.count - repeated
      for _ in 0..<Int.random(in: (repeated == 0 ? 1 : 0)...6, using: &random) {
        sent.append(
          Operation(
            key: [.random(in: 0...1, using: &random), .random(in: 0...15, using: &random)],
            expectation: Bool.random(using: &random) ? .absent : .any,
            change: Bool.random(using: &random) ? .delete : .put(value: random.bytes(number % 4))))
      }
      let batch = OperationBatch(
        keyspace: .default, kind: .plain, session: session, firstOrdinal: Ordinal(UInt64(first + 1)),
        operations: try EncodedOperations(Array(sent[first...])))
      let index = LogIndex(UInt64(number))
      let outcome = try machine.apply(.operations(batch), at: index, to: &store)
      batches.append(batch)
      changes.append(AppliedChange(.operations(batch), outcome, at: index))
      states.append(store.values(of: .default))
    }
    try #require(Set(states).count > entries / 3)
  }

  func state(at index: Int, prefix: [UInt8]) -> Entries {
    states[index].filter { $0.key.starts(with: prefix) }
  }
}

struct NetEffectTests {
  @Test("applying the net effect equals replaying the range, with any memory limit", arguments: 0..<100)
  func equalsReplay(seed: Int) throws {
    var random = SplitMix64(seed: seed)
    let log = try AppliedLog(entries: 60, using: &random)
    let start = Int.random(in: 0..<60, using: &random)
    let end = Int.random(in: start...60, using: &random)
    let prefix: [UInt8] = seed.isMultiple(of: 2) ? [] : [1]
    let limit = Int.random(in: 100...2500, using: &random)
    var events: [WatchEvent] = []
    var next: [UInt8]? = []
    while let first = next {
      var effect = NetEffect(prefix: prefix, from: first, maximumBytes: limit)
      for batch in log.batches[start..<end] { effect.add(batch) }
      #expect(effect.bytes <= limit)
      var keys = effect.sortedKeys()
      while !keys.remaining.isEmpty {
        events += keys.takeEvents(at: LogIndex(UInt64(end)), maximumBytes: 100) { log.states[end][$0] }
      }
      next = effect.end
    }
    #expect(zip(events, events.dropFirst()).allSatisfy { KeyOrder.precedes($0.key, $1.key) })
    // A receiver may already have applied a part of the range.
    for position in start...end {
      var content = log.state(at: position, prefix: prefix)
      for event in events { content[event.key] = event.value }
      #expect(content == log.state(at: end, prefix: prefix))
    }
  }

  @Test("a cursor yields the content at each index, or finds that it is behind", arguments: 0..<50)
  func followsApply(seed: Int) throws {
    var random = SplitMix64(seed: seed)
    let log = try AppliedLog(entries: 200, using: &random)
    let filter = WatchFilter(keyspace: .default, prefix: seed.isMultiple(of: 2) ? [] : [1])
    var buffer = ChangeBuffer(applied: .zero, capacity: 3000)
    buffer.addWatcher(of: .default)
    var cursor = WatchCursor(after: .zero)
    var content: Entries = [:]
    var comparisons = 0
    var overruns = 0
    for (offset, change) in log.changes.enumerated() {
      if let change { buffer.append(change) }
      buffer.applied = LogIndex(UInt64(offset + 1))
      #expect(buffer.bytes <= 3000)
      if (100..<150).contains(offset) { continue }
      guard case .changes(let changes, let last) = buffer.read(.default, after: cursor.index) else {
        overruns += 1
        content = log.state(at: offset + 1, prefix: filter.prefix)
        cursor = WatchCursor(after: buffer.applied)
        continue
      }
      let limit = Int.random(in: 1...150, using: &random)
      let update = cursor.read(changes, through: last, matching: filter, maximumBytes: limit)
      for event in update.events { content[event.key] = event.value }
      if update.hasMore { continue }
      comparisons += 1
      #expect(content == log.state(at: Int(update.index.rawValue), prefix: filter.prefix))
    }
    #expect(comparisons > 20 && overruns > 0)
    buffer.removeWatcher(of: .default)
    #expect(buffer.bytes == 0 && !buffer.isWatched)
  }

  @Test("a watcher never reads past a drop")
  func stopsAtDrop() {
    var buffer = ChangeBuffer(applied: .zero, capacity: 1000)
    buffer.addWatcher(of: .default)
    buffer.drop(.default, at: LogIndex(3))
    buffer.drop(.default, at: LogIndex(6))
    buffer.applied = LogIndex(9)
    let readings = [2, 3, 5, 6].map { (index: UInt64) -> String in
      switch buffer.read(.default, after: LogIndex(index)) {
      case .changes(_, let last): "through \(last.rawValue)"
      case .behind: "behind"
      case .dropped: "dropped"
      }
    }
    #expect(readings == ["behind", "through 5", "dropped", "through 9"])
  }
}
