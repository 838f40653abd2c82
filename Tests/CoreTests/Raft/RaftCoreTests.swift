import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite("Raft, a group of one voter")
struct RaftCoreTests {
  static let id = NodeID(1)

  static func core(
    _ hardState: HardState = HardState(), last: EntryID = .zero, applied: LogIndex = .zero
  ) -> RaftCore {
    RaftCore(
      id: id, members: MemberHistory(Members(voters: [id])), hardState: hardState, lastEntry: last,
      applied: applied,
      random: 1,
      now: .zero)
  }

  @Test("Raft §5.2: a start is a new term, persisted with a vote before anything is committed")
  func start() {
    var core = Self.core(
      HardState(term: Term(4), vote: Self.id, commit: LogIndex(2)), last: EntryID(LogIndex(7), term: Term(4)),
      applied: LogIndex(2))
    #expect(core.status.role == .leader)
    #expect(core.deadline == nil)
    let ready = core.takeReady()
    #expect(ready?.hardState == HardState(term: Term(5), vote: Self.id, commit: LogIndex(2)))
    #expect(ready?.entries == [LogEntry(index: LogIndex(8), term: Term(5), payload: Command.noop.encode())])
    #expect(ready?.leadership == .gained(first: EntryID(LogIndex(8), term: Term(5))))
    #expect(ready?.committed == nil)
    #expect(core.takeReady() == nil)
  }

  @Test("Raft §5.4.2: the inherited log commits with the first entry of the new term")
  func inheritedLog() {
    var core = Self.core(
      HardState(term: Term(1), vote: Self.id), last: EntryID(LogIndex(7), term: Term(1)), applied: LogIndex(3)
    )
    core.persistAll()
    #expect(core.takeReady()?.committed == LogIndex(4)...LogIndex(8))
    #expect(core.status.commit == LogIndex(8))
  }

  @Test("a proposed entry is returned once, to be persisted, and is committed only then")
  func proposals() {
    var core = Self.core()
    core.persistAll()
    #expect(core.propose([[1], [2]]) == EntryID(LogIndex(2), term: Term(1)))

    let first = core.take()
    #expect(first.hardState == nil)
    #expect(first.entries.map(\.payload) == [[1], [2]])
    #expect(first.entries.map(\.index) == [LogIndex(2), LogIndex(3)])
    #expect(first.committed == LogIndex(1)...LogIndex(1))

    #expect(core.propose([[3]]) == EntryID(LogIndex(4), term: Term(1)))
    let second = core.take()
    #expect(second.entries.map(\.payload) == [[3]])

    core.persisted(through: first.number)
    #expect(core.takeReady()?.committed == LogIndex(2)...LogIndex(3))
    #expect(core.takeReady() == nil)
    core.persisted(through: second.number)
    #expect(core.takeReady()?.committed == LogIndex(4)...LogIndex(4))
  }

  @Test("a read is confirmed at once, and waits for the first entry of the term")
  func read() {
    var core = Self.core(
      HardState(term: Term(1)), last: EntryID(LogIndex(7), term: Term(1)), applied: LogIndex(7))
    #expect(core.read(ReadID(1)) == true)
    #expect(core.takeReady()?.reads == [ReadAnswer(id: ReadID(1), index: LogIndex(8))])
  }

  @Test(
    "with anything proposed, persisted and taken in any order, each entry commits once, in order",
    arguments: 0..<50)
  func anyOrder(seed: Int) {
    var random = SplitMix64(seed: seed)
    var core = Self.core()
    var (handedOut, durable, applied) = (LogIndex.zero, LogIndex.zero, LogIndex.zero)
    var writing: [(number: UInt64, through: LogIndex)] = []
    for _ in 0..<500 {
      switch Int.random(in: 0..<3, using: &random) {
      case 0: _ = core.propose(Array(repeating: [7], count: .random(in: 0...3, using: &random)))
      case 1:
        guard let ready = core.takeReady() else { continue }
        for entry in ready.entries {
          #expect(entry.index == handedOut + 1)
          handedOut = entry.index
        }
        writing.append((ready.number, handedOut))
        if let committed = ready.committed {
          #expect(committed.lowerBound == applied + 1)
          #expect(committed.upperBound <= durable)
          applied = committed.upperBound
        }
      default:
        guard !writing.isEmpty else { continue }
        let done = writing[..<Int.random(in: 1...writing.count, using: &random)]
        writing.removeFirst(done.count)
        if let last = done.last {
          durable = last.through
          core.persisted(through: last.number)
        }
      }
    }
    _ = core.takeReady()
    #expect(core.status.commit == durable)
  }
}

extension RaftCore {
  /// The next work; empty if there is none.
  mutating func take() -> Ready { takeReady() ?? Ready() }

  /// Takes all work and reports it as durable at once.
  mutating func persistAll() {
    if let ready = takeReady() { persisted(through: ready.number) }
  }
}
