import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite("The ledger of releases")
struct LedgerTests {
  private let state: VersionedState
  private let preview = VersionTag("pr-1")!

  init() throws {
    state = try VersionedState()
    try state.apply(.featureLevel(.batches))
  }

  private var history: KeyspaceRecord { get throws { try #require(state.history) } }
  private var ledger: ReleaseLedger { get throws { try state.base.store.ledger(in: history) } }

  private func root(_ content: UInt8) -> Digest { VersionedState.position(of: [[1]: [content]]).root }
  private func raise() throws { try state.apply(.featureLevel(.ledger)) }

  private func change(_ channel: VersionTag = .stable, to number: UInt64?) -> TagChange {
    TagChange(channel, to: number.map { .number(VersionNumber($0)) }, note: state.note())
  }

  private func push(_ content: UInt8) throws -> UInt64 {
    let outcome = try state.push([[1]: [content]])
    try state.finishWork()
    return try #require(outcome.newVersion ?? outcome.existingVersion)
  }

  private func release(_ contents: some Sequence<UInt8>, on channel: VersionTag = .stable) throws {
    for content in contents { try state.apply(.move(change(channel, to: push(content)))) }
  }

  private func withdrawn(from channel: VersionTag = .stable) throws -> [UInt8] {
    let ledger = try ledger
    return (0...20).filter { ledger.withdrawal(of: root($0), from: channel) != nil }
  }

  @Test(
    "a rollback withdraws what it leaves and passes, beyond the versions and the channel, until a release names it"
  )
  func rollback() throws {
    try raise()
    try release([1, 2])
    try release([3], on: preview)
    try release([1, 4])
    try state.apply(.move(change(to: 1)))
    #expect(try withdrawn() == [2, 4] && withdrawn(from: preview) == [])

    try state.apply(.untag(.stable))
    try state.apply(.untag(preview))
    try state.apply(.keep(1))
    try release([5, 6])
    #expect(try state.retained() == [6, 7])
    #expect(try withdrawn() == [2, 4] && withdrawn(from: preview) == [] && ledger.wasStableRemoved)
    try release([4, 7])
    #expect(try withdrawn() == [2])
  }

  @Test("a person withdraws a candidate, and the server does not", arguments: [true, false])
  func candidate(isByPerson: Bool) throws {
    try raise()
    try release([1])
    try state.apply(.batches(BatchChange(.release(change(to: push(2)), BatchPolicy(size: .percent(50))))))
    let halt = BatchChange(.step(.stable, revision: state.base.index, .halt(.init(.failed)), time: 0))
    try state.apply(isByPerson ? .move(change(to: nil)) : .batches(halt))
    let rollout = try state.base.store.rollouts(in: history, at: state.base.index).first
    #expect(rollout?.isDropped == true)
    #expect(try withdrawn() == (isByPerson ? [2] : []))
  }

  @Test("below its level no command writes it, and the next move adds the rollbacks from that time")
  func beforeLevel() throws {
    try release([1, 2])
    try state.apply(.move(change(to: nil)))
    #expect(try ledger.isEmpty)
    #expect(try state.base.store.completeLedger(in: history).withdrawals.map(\.root) == [root(2)])
    try raise()
    try release([3])
    #expect(try withdrawn() == [2])
  }

  @Test("an amendment outlasts the channel's next move, and keeps only the patterns of retained content")
  func amendment() throws {
    try raise()
    try release([1, 2])
    var amendment = ReleaseLedger()
    amendment.add(.init(of: root(2), from: .stable, by: VersionLog.Move(from: 2, to: 3)))
    for content: UInt8 in [1, 9] { amendment.setKeptBack([".env"], by: root(content)) }
    try state.apply(.amend(LedgerAmendment(amendment)))
    let first = try ledger
    try state.apply(.amend(LedgerAmendment(amendment)))
    #expect(try ledger == first)
    #expect(first.keptBack(by: root(1)) == [".env"] && first.keptBack(by: root(9)) == [])
    try release([3, 4])
    #expect(try withdrawn() == [2])
  }

  @Test("from the ledger's level on, previews give way before releases", arguments: [true, false])
  func retention(hasLevel: Bool) throws {
    try release(1...5)
    try release([6, 7], on: preview)
    if hasLevel { try raise() }
    try release(8...15, on: preview)
    let expected: [UInt64] = hasLevel ? [1, 2, 3, 4, 5, 11, 12, 13, 14, 15] : Array(4...15)
    #expect(try state.retained() == expected)
    for number in expected { #expect(try state.read(VersionNumber(number)) == [[1]: [UInt8(number)]]) }
  }

  @Test("open previews do not displace releases, and a version survives one further push before its move")
  func manyChannels() throws {
    try raise()
    try release(1...10)
    for number: UInt8 in 11...22 { try release([number], on: try #require(VersionTag("pr-\(number)"))) }
    let waiting = try push(23)
    try release([24], on: preview)
    #expect(try state.retained() == Array(3...24) && waiting == 23)
  }

  @Test("releases from before the recorded moves still count")
  func longHistory() throws {
    try raise()
    try release([1])
    try state.apply(.keep(40))
    try release(2...38)
    try release(39...45, on: preview)
    #expect(try state.retained() == Array(1...38) + [44, 45])
  }

  @Test("removing stable or the tag of an old release, and a lower keep, shorten the history")
  func shortening() throws {
    let (launch, label) = (try #require(VersionTag("launch")), try #require(VersionTag("label")))
    try release(1...3)
    try state.apply(.tag(.number(.first), launch, moves: false))
    try state.apply(.tag(.number(VersionNumber(3)), label, moves: false))
    try state.apply(.keep(2))
    try release([4], on: preview)
    let rows: [(VersionCommand.Action, Bool)] = [
      (.untag(.stable), true), (.untag(launch), true), (.keep(1), true),
      (.untag(preview), false), (.untag(label), false), (.untag(.canary), false), (.keep(2), false),
    ]
    for (action, expected) in rows {
      #expect(try state.base.store.shortensHistory(action, in: history) == expected, "\(action)")
    }
  }

  @Test(
    "after any moves, the ledger has the content whose last event was a rollback",
    arguments: 0..<UInt64(testSize(20, sample: 5)))
  func model(seed: UInt64) throws {
    var random = SplitMix64(seed: seed)
    var contents: [UInt64: UInt8] = [:]
    var expected: Set<UInt8> = []
    try raise()
    try state.push([:])
    try state.apply(.keep(2 + 2 * Int(seed % 5)))
    for _ in 0..<80 {
      let before = try state.versions().version(.tag(.stable))?.number.rawValue
      if before != nil, Int.random(in: 0..<3, using: &random) == 0 {
        try state.apply(.move(change(to: nil)))
      } else {
        let content = UInt8.random(in: 0..<6, using: &random)
        let number = try push(content)
        contents[number] = content
        try state.apply(.move(change(to: number)))
      }
      let after = try #require(try state.versions().version(.tag(.stable))?.number.rawValue)
      if let before, after < before, let left = contents[before] { expected.insert(left) }
      expected.remove(try #require(contents[after]))
      #expect(try withdrawn() == expected.sorted(), "seed \(seed)")
    }
  }
}
