import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite("A mirror's position")
struct MirrorPositionTests {
  private static let session = SessionID(high: 0, low: 2)
  private static let key = ControlKey(kind: .mirror, keyspace: .default)

  private static func origin(at index: UInt64) -> MirrorOrigin {
    MirrorOrigin(
      MirrorIdentity(group: GroupID(high: 0, low: 3)), keyspaceID: 4, kind: .plain, index: LogIndex(index))
  }

  private static let record = MirrorRecord(
    of: origin(at: 7), client: SessionID(high: 0, low: 1), session: session,
    position: MirrorPosition(index: LogIndex(7), time: 0))

  @Test("it moves with the mirror's applied batch, and with no refused one")
  func batches() throws {
    var store = MemoryStore()
    var index = LogIndex.zero
    func apply(_ command: Command) throws {
      var machine = StateMachine()
      index = index + 1
      _ = try machine.apply(command, at: index, to: &store)
    }
    func position(after ordinal: UInt64, carrying source: UInt64, by session: SessionID) throws -> UInt64? {
      var batch = OperationBatch(
        keyspace: .default, kind: .plain, session: session, firstOrdinal: Ordinal(ordinal),
        operations: try EncodedOperations([Operation(key: [1], change: .put(value: [UInt8(source)]))]))
      batch.mirrorPosition = MirrorPosition(index: LogIndex(source), time: 0)
      try apply(.operations(batch))
      return store.controls.mirror(of: .default)?.position.index.rawValue
    }
    try apply(.control(ControlUpdate(key: Self.key, expected: nil, value: Self.record.encode())))
    #expect(try position(after: 1, carrying: 8, by: SessionID(high: 9, low: 9)) == 7)
    #expect(try position(after: 1, carrying: 9, by: Self.session) == 9)
    #expect(try position(after: 3, carrying: 11, by: Self.session) == 9)
    #expect(try position(after: 2, carrying: 10, by: Self.session) == 10)
    #expect(store.values(of: .default) == [[1]: [10]])
  }

  @Test("a source behind it is refused", arguments: [(6, true), (7, false), (8, false)] as [(UInt64, Bool)])
  func olderSource(index: UInt64, isRefused: Bool) {
    let target = MirrorIdentity(group: GroupID(high: 5, low: 5))
    #expect((Self.origin(at: index).refusal(by: target, record: Self.record) != nil) == isRefused)
  }

  @Test("a key that changed after a round's end is also part of the next round")
  func lateChange() {
    var backlog = MirrorBacklog()
    backlog.touch([1], at: LogIndex(8))
    backlog.touch([2], at: LogIndex(9))
    #expect(backlog.takeRound(after: LogIndex(7), through: LogIndex(8)) == .keys([[1], [2]]))
    #expect(backlog.takeRound(after: LogIndex(8), through: LogIndex(9)) == .keys([[2]]))
  }

  @Test("rounds compare trees until it has passed the lost changes")
  func gap() {
    var backlog = MirrorBacklog()
    backlog.lose(through: LogIndex(9))
    #expect(backlog.takeRound(after: LogIndex(8), through: LogIndex(9)) == .gap)
    #expect(backlog.takeRound(after: LogIndex(9), through: LogIndex(9)) == .keys([]))
  }
}
