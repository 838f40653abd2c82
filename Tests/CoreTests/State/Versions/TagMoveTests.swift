import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite("Moving tags")
struct TagMoveTests {
  private let state: VersionedState
  private let stable = VersionTag("stable")!

  init() throws {
    state = try VersionedState()
    try state.apply(.featureLevel(.channels))
    for number in UInt8(1)...3 { try state.push([[1]: [number]]) }
  }

  @discardableResult
  private func move(_ tag: VersionTag, to number: UInt64?, if condition: TagChange.Condition = .any) throws
    -> StateMachine.Outcome
  {
    let target = number.map { VersionSelector.number(VersionNumber($0)) }
    return try state.apply(.move(TagChange(tag, to: target, if: condition, note: state.note())))
  }

  @discardableResult
  private func push(_ source: KeyValues, moving tag: VersionTag) throws -> StateMachine.Outcome {
    var push = try state.begin(state.opening(source))
    try state.write(state.operations(toReach: source), by: &push)
    var publication = state.publication(of: push, tag: tag)
    publication.movesTag = true
    return try state.apply(.publish(publication))
  }

  private func moves(of tag: VersionTag) throws -> [TagMove] {
    try state.base.store.moves(of: tag, in: try #require(state.history))
  }

  private func named(_ tag: VersionTag) throws -> UInt64? {
    try state.versions().version(.tag(tag))?.number.rawValue
  }

  @Test("a condition holds for only one of two moves")
  func compareAndSwap() throws {
    #expect(
      try move(stable, to: 1, if: .version(.first)).versionRefusal
        == .tagMismatch(stable, expected: .first, found: nil))
    #expect(try move(stable, to: 1, if: .absent).existingVersion == 1)
    #expect(try move(stable, to: 2, if: .absent).versionRefusal != nil)
    #expect(try move(stable, to: 2, if: .version(.first)).existingVersion == 2)
    #expect(try move(stable, to: 2, if: .version(.first)).versionRefusal != nil)
    #expect(try moves(of: stable).map(\.to.rawValue) == [1, 2])
  }

  @Test("a rollback needs a previous version, and is not repeated")
  func rollback() throws {
    #expect(try move(stable, to: nil).versionRefusal == .unknownVersion(.tag(stable)))
    try state.apply(.tag(.number(.first), stable, moves: false))
    #expect(try move(stable, to: nil).versionRefusal == .neverMoved(stable))
    try move(stable, to: 3)
    try state.apply(.keep(1))
    #expect(try state.retained() == [1, 3])
    #expect(try move(stable, to: nil).existingVersion == 1)
    #expect(
      try move(stable, to: nil).versionRefusal == .rolledBack(stable, from: VersionNumber(3), to: .first))
  }

  @Test("a repeated entry does not undo a later move")
  func repetition() throws {
    let change = TagChange(stable, to: .number(.first), note: state.note())
    try state.apply(.move(change))
    try move(stable, to: 2)
    #expect(try state.apply(.move(change)) == .none)
    #expect(try named(stable) == 2)
  }

  @Test("previous versions count towards the limit, so that tags never block a push")
  func limit() throws {
    var refusal: VersionRefusal?
    for number in UInt8(4)..<200 where refusal == nil {
      refusal = try push([[1]: [number]], moving: try #require(VersionTag("t\(number / 2)"))).versionRefusal
      try state.finishWork()
    }
    #expect(refusal == .tooManyTags)
    #expect(try state.versions().count(where: \.isHeldByTag) == VersionLimits.taggedVersions)
    try state.apply(.discard(interrupts: true))
    try state.finishWork()
    let plain = try #require(try state.push([[2]: [2]]).newVersion)
    #expect(try state.retained().count == VersionLimits.versions)
    #expect(
      try state.apply(.tag(.number(VersionNumber(plain)), stable, moves: false)).versionRefusal
        == .tooManyTags)
    // This move releases a version.
    #expect(try move(try #require(VersionTag("t2")), to: plain).existingVersion == plain)
  }

  @Test(
    "each tag keeps its version and its previous one, with their content",
    arguments: 0..<UInt64(testSize(20, sample: 6)))
  func model(seed: UInt64) throws {
    var random = SplitMix64(seed: seed)
    let tags = ["a", "b"].compactMap { VersionTag($0) }
    var contents: [UInt64: KeyValues] = [1: [[1]: [1]], 2: [[1]: [2]], 3: [[1]: [3]]]
    var paths: [VersionTag: [UInt64]] = [:]
    try state.apply(.keep(1))
    for _ in 0..<120 {
      let tag = tags[Int.random(in: 0...1, using: &random)]
      var reached: UInt64?
      switch Int.random(in: 0..<40, using: &random) {
      case 0:
        try state.apply(.untag(tag))
        paths[tag] = nil
      case 1..<8: reached = try move(tag, to: nil).existingVersion
      case 8..<20:
        reached = try move(tag, to: try state.retained().randomElement(using: &random)).existingVersion
      default:
        let source: KeyValues = [[UInt8.random(in: 0..<3, using: &random)]: [7]]
        let outcome = try push(source, moving: tag)
        let number = try #require(outcome.newVersion ?? outcome.existingVersion)
        (contents[number], reached) = (source, number)
      }
      if let reached, paths[tag]?.last != reached { paths[tag, default: []].append(reached) }
      try state.finishWork()
      let held = Set(paths.values.flatMap { $0.suffix(2) } + [contents.keys.max() ?? 0])
      #expect(try state.retained() == held.sorted())
      for number in held { #expect(try state.read(VersionNumber(number)) == contents[number]) }
      #expect(try named(tag) == paths[tag]?.last)
      #expect(
        try moves(of: tag).map(\.to.rawValue) == Array((paths[tag] ?? []).suffix(VersionLimits.movesPerTag)))
    }
  }

  @Test("moves have their own kind of entry, which release 0.3.0 does not report")
  func formats() throws {
    let note = VersionNote(session: SessionID(high: 0, low: 1), time: 2, writer: "w")
    let tag = try #require(VersionTag("a"))
    let noteBytes: [UInt8] = note.session.bytes + [2, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0x77, 0, 0]
    let command = Command.version(
      VersionCommand(
        try #require(KeyspaceName("k")), .move(TagChange(tag, to: nil, if: .version(.first), note: note))))
    let start: [UInt8] = [1, 0, 0x6b, 0, 0, 0, 0, 0, 0, 0, 0, 11]
    let fields: [UInt8] = start + [1, 0, 0x61, 0, 2, 0, 0x76, 0x31] + noteBytes
    #expect(command.encode() == [2, 21] + fields && command.requiredLevel == .channels)
    #expect(throws: CommandError.self) { try Command(decoding: [2, 18] + fields) }
    #expect(!FeatureLevel.channels.isSupported(newestKind: 20))
    let moves = [TagMove(from: nil, to: .first, index: LogIndex(9), note: note, isRollback: true)]
    let numbers: [UInt8] = [1, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0]
    #expect(moves.encode() == numbers + noteBytes + [1])
    #expect(HistoryKey.moves(of: tag) == [6, 0x61])
  }

  @Test("a follower notices that its round has seen a move that its watch has skipped")
  func skippedMove() {
    let root = KeyspacePosition.empty.root
    var following = TagFollowing()
    var needsRound: [Bool] = []
    // The watch, a round, the lagging watch, and the watch twice after the tag has returned.
    for (number, index) in [(1, 10), (2, 12), (1, 11), (1, 13), (1, 14)] as [(UInt64, UInt64)] {
      needsRound.append(following.observe(.version(number, root: root), at: LogIndex(index)))
    }
    #expect(needsRound == [true, true, false, true, false])
    #expect(following.target?.number == 1)
  }
}
