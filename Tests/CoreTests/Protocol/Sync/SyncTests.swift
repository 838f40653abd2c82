import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite("A sync session")
struct SyncTests {
  /// Pairs of contents, from alike to unlike.
  static let shapes = [
    "equal", "few changed", "many changed", "some added", "some deleted", "disjoint", "interleaved",
    "from empty", "to empty", "both empty", "one entry", "long keys", "blocks",
  ]

  static func contents(_ shape: String, _ random: inout SplitMix64, size: Int) -> (Content, Content) {
    let numbers = 0..<size
    func value(_ number: Int) -> [UInt8] { [UInt8(truncatingIfNeeded: number), 1] }
    let base = Content.numbered(numbers, value: value)
    var other = base
    let shuffled = numbers.shuffled(using: &random)
    switch shape {
    case "few changed": for number in shuffled.prefix(5) { other.put(Content.key(number), random.bytes(9)) }
    case "many changed":
      for number in shuffled.prefix(size / 3) { other.put(Content.key(number), random.bytes(9)) }
    case "some added": for number in shuffled.prefix(size / 20) { other.put(Content.key(number) + [7], [9]) }
    case "some deleted": for number in shuffled.prefix(size / 20) { other.delete(Content.key(number)) }
    case "disjoint": other = .numbered(numbers.map { $0 + 1_000_000 }, value: value)
    case "interleaved":
      other = Content(Dictionary(uniqueKeysWithValues: numbers.map { (Content.key($0) + [1], [1]) }))
    case "from empty": return (Content(), base)
    case "to empty": return (base, Content())
    case "both empty": return (Content(), Content())
    case "one entry": return (.numbered([3], value: value), .numbered([5], value: value))
    case "long keys":
      let long = numbers.prefix(300).map { (Content.key($0) + [UInt8](repeating: 1, count: 8000), [UInt8]()) }
      return (
        Content(Dictionary(uniqueKeysWithValues: long)),
        Content(Dictionary(uniqueKeysWithValues: long.dropLast(150)))
      )
    case "blocks":
      for number in numbers where number / 400 % 2 == 0 { other.delete(Content.key(number)) }
    default: break
    }
    return (base, other)
  }

  @Test(
    "the receiver ends equal, by exactly the operations that it lacked", arguments: shapes,
    0..<testSize(4, sample: 3))
  func endsEqual(shape: String, seed: Int) throws {
    var random = SplitMix64(seed: seed)
    let (source, target) = Self.contents(shape, &random, size: [40, 300, 1500, 4000][seed])
    let pump = try SyncPump(from: source, to: target, seed: seed)
    pump.pageLimit = [3, 50, 1000, SyncLimits.recordsPerRead][seed]
    try pump.run()

    #expect(pump.target.records == source.records)
    #expect(pump.target.values == source.values)
    #expect(Set(pump.planned.map(\.key)) == source.differences(from: target))
    #expect(pump.planned.count == source.differences(from: target).count)
    let tree = source.tree
    let content = KeyspacePosition(root: tree.root, entries: tree.count, bytes: tree.bytes)
    if source.values == target.values {
      let equal = SyncOutcome.equal(SyncPosition(index: LogIndex(100), content: content))
      #expect(pump.senderOutcome == equal)
      #expect(pump.receiverOutcome == equal)
      #expect(pump.toReceiver.messages == 1 && pump.toSender.messages == 1)
    } else {
      guard case .sealed(let position, rounds: 1, conflicts: 0) = pump.senderOutcome else {
        Issue.record("ended as \(String(describing: pump.senderOutcome))")
        return
      }
      #expect(position.content == content)
      #expect(pump.receiverOutcome == pump.senderOutcome)
    }
  }

  @Test("a compare-only session finds the same differences and sends no chunk", arguments: shapes)
  func compareOnly(shape: String) throws {
    var random = SplitMix64(seed: 1)
    let (source, target) = Self.contents(shape, &random, size: 700)
    let pump = try SyncPump(from: source, to: target, seed: 1, compareOnly: true)
    try pump.run()
    let keys = source.differences(from: target)
    #expect(Set(pump.planned.map(\.key)) == keys)
    #expect(pump.toReceiver.chunkBytes == 0)
    #expect(pump.target.values == target.values)
    guard !keys.isEmpty else { return }
    guard case .compared(let position, let differences) = pump.senderOutcome else {
      Issue.record("ended as \(String(describing: pump.senderOutcome))")
      return
    }
    #expect(differences == keys.count)
    #expect(position.content.root == target.tree.root)
  }

  @Test("each operation names the digest that the receiver had")
  func expectations() throws {
    var random = SplitMix64(seed: 3)
    let (source, target) = Self.contents("many changed", &random, size: 900)
    let pump = try SyncPump(from: source, to: target, seed: 3)
    try pump.run()
    for operation in pump.planned {
      let held = target.values[operation.key].map { EntryDigest.of(operation.key, $0) }
      #expect(operation.expectation == held.map { .digest($0) } ?? .absent)
    }
  }

  @Test(
    "another writer's changes are never overwritten unseen, and the outcome says so",
    arguments: 0..<testSize(40, sample: 16))
  func otherWriters(seed: Int) throws {
    var random = SplitMix64(seed: seed)
    let shape = ["few changed", "many changed", "interleaved", "to empty"][seed % 4]
    let (source, target) = Self.contents(shape, &random, size: 400)
    let pump = try SyncPump(from: source, to: target, seed: seed)
    pump.writerShare = [0.001, 0.01, 0.1, 0.5][seed / 4 % 4]
    try pump.run()
    switch pump.senderOutcome {
    case .sealed(let position, let rounds, _):
      #expect(1...SyncLimits.rounds ~= rounds)
      #expect(position.content.root == source.tree.root)
    case .differs(let position, let rounds, _):
      #expect(rounds == SyncLimits.rounds)
      #expect(position.content.root != source.tree.root)
      #expect(pump.otherWrites > 0)
    default: Issue.record("ended as \(String(describing: pump.senderOutcome))")
    }
    #expect(pump.receiverOutcome == pump.senderOutcome)
  }

  @Test("a few differences among many entries cost kilobytes and few round trips")
  func cheap() throws {
    let source = Content.numbered(0..<40_000) { [UInt8(truncatingIfNeeded: $0)] }
    var target = source
    for number in stride(from: 17, to: 40_000, by: 4000) { target.put(Content.key(number), [1, 2, 3]) }
    let pump = try SyncPump(from: source, to: target, seed: 1)
    try pump.run()
    #expect(pump.target.records == source.records)
    #expect(pump.toSender.controlBytes < 24 << 10, "\(pump.toSender)")
    #expect(pump.toReceiver.controlBytes < 2 << 10, "\(pump.toReceiver)")
    #expect(pump.toReceiver.expands <= 10)
  }

  /// After an interruption the next connection compares again: that must cost little, however often it happens.
  @Test(
    "what a receiver has of an interrupted transfer is found for a few kilobytes",
    arguments: testSize([30, 700, 5000, 20_000, 39_000], sample: [20_000]))
  func beginning(of count: Int) throws {
    let source = Content.numbered(0..<40_000) { [UInt8(truncatingIfNeeded: $0)] }
    let beginning = Content.numbered(0..<count) { [UInt8(truncatingIfNeeded: $0)] }
    let pump = try SyncPump(from: source, to: beginning, seed: 2)
    var responseBytes = 0
    pump.onMessage = { _, message in
      guard case .frontier(let frontier) = message else { return }
      responseBytes += 10 * frontier.fingerprints.count
      responseBytes += frontier.keys.reduce(0) { $0 + $1.key.count + Digest.byteCount + 6 }
    }
    try pump.run()
    #expect(pump.target.records == source.records)
    #expect(responseBytes < 8 << 10, "\(responseBytes) bytes")
  }

  @Test(
    "planning stays one window ahead of a caller that takes operations late, whatever differs",
    arguments: testSize(
      ["to empty", "from empty", "disjoint", "interleaved", "many changed", "every value"],
      sample: ["interleaved"]))
  func bounded(shape: String) throws {
    var random = SplitMix64(seed: 5)
    var (source, target) = Self.contents(shape, &random, size: 30_000)
    if shape == "every value" {
      target = .numbered(0..<30_000) { _ in [42] }
      source = .numbered(0..<30_000) { _ in [43] }
    }
    let pump = try SyncPump(from: source, to: target, seed: 5)
    pump.pace = .takesLast
    pump.settings = ChunkSettings(bytes: 64 << 10, encoding: ChunkEncoding(codec: .zstd, level: 1))
    try pump.run()
    #expect(pump.target.records == source.records)
    #expect(pump.planned.count == source.differences(from: target).count)
    #expect(pump.maximumAhead <= SyncLimits.plannedEntries, "\(pump.maximumAhead)")
  }

  @Test("a receiver seals the operations of a sender that does not compare")
  func withoutComparison() throws {
    var receiver = SyncReceiver(
      SyncReceiver.Configuration(keyspace: .default, kind: .plain, tree: MerkleTree(), salt: 1))
    var hello = Hello(role: .sender, keyspace: .default)
    hello.session = SessionID(high: 1, low: 1)
    #expect(try receiver.receive(.hello(hello)) == [])

    var writer = ChunkWriter()
    try writer.append(put: [1], expecting: .any, value: [1])
    try writer.append(deleting: [2], expecting: .any)
    let chunk = try #require(
      try writer.nextChunk(settings: TransferController().decision.settings, ending: true))
    #expect(try receiver.receive(.chunk(chunk)) == [.seal])
    var content = Content()
    content.put([1], [1])
    let actions = receiver.sealed(tree: content.tree, index: LogIndex(10), salt: 3)
    #expect(actions.count == 1 && !actions[0].isFinish)
    let position = SyncPosition(
      index: LogIndex(10), content: KeyspacePosition(root: content.tree.root, entries: 1, bytes: 2))
    #expect(try receiver.ended() == .sealed(position, rounds: 1, conflicts: 0))
  }

  @Test(
    "a path that somebody made deep costs a round trip for 63 of its levels",
    arguments: 0..<testSize(3, sample: 1))
  func deepPath(seed: Int) throws {
    let chain = GroundKeys.chain(of: 1 << 18, seed: seed)
    let source = Content(Dictionary(uniqueKeysWithValues: chain.map { ($0, [1]) }))
    var target = source
    target.put(chain[chain.count - 3], [2])
    target.delete(chain[chain.count / 2])
    let pump = try SyncPump(from: source, to: target, seed: seed)
    try pump.run()
    #expect(pump.target.records == source.records && pump.planned.count == 2)
    let depth = source.tree.depth
    try #require(depth > 800)
    // A few more for the entries and keys of the two differences.
    #expect(pump.toReceiver.expands <= depth / 63 + 8, "\(pump.toReceiver.expands) for depth \(depth)")
  }
}
