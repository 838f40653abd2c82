import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite("Round trips of a comparison")
struct RoundTripTests {
  /// Contents of which 1 % of the entries differ, all over.
  private static func scattered(_ count: Int) -> (source: Content, target: Content) {
    var random = SplitMix64(seed: 1)
    let source = Content.numbered(0..<count) { [UInt8(truncatingIfNeeded: $0)] }
    let changed = Dictionary(
      uniqueKeysWithValues: (0..<count).shuffled(using: &random).prefix(count / 100).map {
        (Content.key($0), [UInt8]([9, 9]))
      })
    return (source, Content(source.values.merging(changed) { $1 }))
  }

  @Test("a hundredth of all entries, scattered, is found within the depth of the tree and three more")
  func scattered() throws {
    let (source, target) = Self.scattered(testSize(100_000, sample: 40_000))
    let pair = DistantPair(from: source, to: target)
    try pair.run()
    #expect(Set(pair.planned.map(\.key)) == source.differences(from: target))
    #expect(pair.time <= Double(source.tree.depth + 3), "\(pair.time) for depth \(source.tree.depth)")
    #expect(2...SyncLimits.openRequests ~= pair.mostOpen, "\(pair.mostOpen)")
  }

  @Test(
    "a block that the receiver lacks, among scattered changes, is planned in its place",
    arguments: testSize([0, 2, 5], sample: [2]))
  func block(seed: Int) throws {
    let (source, changed) = Self.scattered(40_000)
    var target = changed.values
    let first = 5000 * seed
    for number in first..<first + 14_000 where number % 97 > 0 { target[Content.key(number)] = nil }
    let pump = try SyncPump(from: source, to: Content(target), seed: seed)
    pump.settings = ChunkSettings(bytes: 64 << 10, encoding: .plain)
    try pump.run()
    #expect(pump.target.records == source.records)
    #expect(pump.planned.count == source.differences(from: Content(target)).count)
  }

  @Test(
    "a receiver of many entries, to which others add during the comparison, is not asked for more than it keeps"
  )
  func growing() throws {
    let target = Content.numbered(0..<80_000) { [UInt8(truncatingIfNeeded: $0)] }
    var grown = target.values
    for number in stride(from: 0, to: 80_000, by: 16) { grown[Content.key(number) + [1]] = [1] }
    let pair = DistantPair(from: Content.numbered([0, 79_999]) { _ in [7] }, to: target)
    pair.grown = Content(grown)
    try pair.run()
    #expect(pair.planned.count >= 80_000)
  }

  @Test("a receiver that takes one request at a time gets one at a time")
  func oneAtATime() throws {
    let (source, target) = Self.scattered(20_000)
    let pair = DistantPair(from: source, to: target)
    pair.openRequests = 0
    try pair.run()
    #expect(Set(pair.planned.map(\.key)) == source.differences(from: target))
    #expect(pair.mostOpen == 1)
  }
}

/// Both machines of a session on virtual time: a message takes half a round trip, and all else none.
private final class DistantPair {
  private var sender: SyncSender
  private var receiver: SyncReceiver
  private let source: Content
  private let target: Content
  /// What the receiver holds by now, where that is more than its tree says.
  var grown: Content?
  /// In the order of their arrival.
  private var messages: ArraySlice<(arrival: Double, to: SyncRole, message: SyncMessage)> = []
  private var open: Set<UInt64> = []
  private var isFinished = false

  /// What the receiver says that it takes; `nil` leaves it as it is.
  var openRequests: UInt32?
  /// Round trips since the sender's hello.
  private(set) var time = 0.0
  private(set) var planned: [PlannedOperation] = []
  /// The most requests that had no response yet.
  private(set) var mostOpen = 0

  init(from source: Content, to target: Content) {
    (self.source, self.target) = (source, target)
    sender = SyncSender(
      SyncSender.Configuration(
        keyspace: Content.name, kind: .plain, session: SessionID(high: 1, low: 2), tree: source.tree))
    receiver = SyncReceiver(
      SyncReceiver.Configuration(keyspace: Content.name, kind: nil, tree: target.tree, salt: 7))
  }

  func run() throws {
    try perform(sender.start(), of: .sender)
    time = 0.5
    try perform(receiver.start(), of: .receiver)
    while !isFinished {
      let next = messages.popFirst()
      let (arrival, role, message) = try #require(next, "nothing can happen any more")
      time = arrival
      switch role {
      case .sender: try perform(sender.receive(message), of: role)
      case .receiver: try perform(receiver.receive(message), of: role)
      }
    }
  }

  private func perform(_ actions: [SyncAction], of role: SyncRole) throws {
    for action in actions {
      switch (action, role) {
      case (.send(let message), _): send(message, from: role)
      case (.readRecords(let request), .sender):
        let page = source.page(request.ranges, limit: SyncLimits.recordsPerRead)
        try perform(sender.recordsRead(request.id, page.records, isEnd: page.isEnd), of: role)
      case (.readRecords(let request), .receiver):
        let page = (grown ?? target).page(request.ranges, limit: SyncLimits.recordsPerRead)
        try perform(receiver.recordsRead(request.id, page.records, isEnd: page.isEnd), of: role)
      case (.plan(let operations), _):
        planned += operations
        try perform(sender.operationsTaken(operations.count), of: role)
      case (.seal, .sender):
        var writer = ChunkWriter()
        let last = try writer.nextChunk(settings: TransferController().decision.settings, ending: true)
        send(.chunk(try #require(last)), from: role)
      case (.seal, .receiver):
        try perform(receiver.sealed(tree: source.tree, index: LogIndex(1), salt: 8), of: role)
      case (.finish, _): if role == .sender { isFinished = true }
      }
    }
  }

  private func send(_ message: SyncMessage, from role: SyncRole) {
    var message = message
    switch message {
    case .hello(var hello) where role == .receiver:
      hello.openRequests = openRequests ?? hello.openRequests
      message = .hello(hello)
    case .expand(let expand):
      open.insert(expand.request)
      mostOpen = max(mostOpen, open.count)
    case .frontier(let frontier): if !frontier.sizes.isEmpty { open.remove(frontier.request) }
    default: break
    }
    messages.append((time + 0.5, role == .sender ? .receiver : .sender, message))
  }
}
