import Simulator
import StreamDiffCore
import StreamDiffStorage
import Testing

/// One command may write a version, the moves of a tag or the ledger, and read it again.
@Suite("Long records of a history") final class LongVersionRecordTests {
  private let name = KeyspaceName("site")!
  private let store: StateStore
  private var sessions: UInt64 = 0

  init() throws { store = try StateStore.open(on: MemoryEngine("state", opening: EngineImage())) }

  private func root(_ number: UInt64) -> Digest { SHA256.digest([UInt8](littleEndian: number)) }

  private func note() -> VersionNote {
    sessions += 1
    let message = String(repeating: "m", count: VersionLimits.messageBytes)
    return VersionNote(session: SessionID(high: 1, low: sessions), time: 0, writer: "test", message: message)
  }

  private func change(to number: UInt64?) -> TagChange {
    TagChange(.stable, to: number.map { .number(VersionNumber($0)) }, note: note())
  }

  private func apply(_ command: Command) throws {
    var machine = StateMachine()
    var transaction = try store.transaction()
    let index = store.appliedIndex + 1
    let outcome = try machine.apply(command, at: index, to: &transaction)
    if case .refused(let refusal) = outcome { Issue.record("\(refusal)") }
    try store.commit(transaction, appliedIndex: index, term: Term(1))
  }

  private func apply(action: VersionCommand.Action) throws {
    try apply(.version(VersionCommand(name, action)))
  }

  /// Apply trusts the root of a publication, so no entries are needed.
  private func push(_ number: UInt64) throws {
    let note = note()
    let identity = DraftIdentity(root: root(number), options: [])
    try apply(
      action: .begin(DraftOpening(session: note.session, kind: .plain, writer: "test", identity: identity)))
    let position = KeyspacePosition(root: root(number), entries: 0, bytes: 0)
    let publication = Publication(
      note: note, fence: store.appliedIndex, lastOrdinal: .zero, position: position)
    try apply(action: .publish(publication))
  }

  @Test("moves, rollbacks, rollouts, amendments and removals read what they have written")
  func commands() throws {
    try apply(.featureLevel(.ledger))
    try apply(action: .enable(.plain, note()))
    for number: UInt64 in 1...4 {
      try push(number)
      try apply(action: .move(change(to: number)))
    }
    try apply(action: .move(change(to: nil)))
    try push(5)
    try apply(action: .batches(BatchChange(.release(change(to: 5), BatchPolicy(size: .percent(50))))))
    try apply(action: .batches(BatchChange(.rollBack(change(to: 1), BatchPolicy(size: .percent(50))))))
    var amendment = ReleaseLedger()
    amendment.setKeptBack([".env"], by: root(1))
    try apply(action: .amend(LedgerAmendment(amendment)))
    try apply(action: .tag(.number(.first), ChannelMark(.before, 2, on: .stable).tag, moves: false))
    try apply(action: .move(change(to: 3)))
    try apply(action: .untag(.stable))

    let ledger = try store.view().ledger(of: name)
    #expect(Set(ledger.withdrawals.map(\.root)) == [root(2), root(4), root(5)])
    #expect(ledger.wasStableRemoved && ledger.keptBack(by: root(1)) == [".env"])
  }
}
