/// The side of a session that becomes equal to the other. It shows the sender what it has, and reports
/// how far operations are applied: a pure state machine, used by push and pull.
///
/// The caller passes every received message to `receive`, then does its own part (a chunk goes to its
/// `ChunkReader`, whose operations are applied), then performs the actions in their order.
public struct SyncReceiver: Sendable {
  public struct Configuration: Sendable {
    public var keyspace: KeyspaceName
    /// The kind of the existing keyspace, or the one that the caller requires; `nil`: the sender decides.
    public var kind: KeyspaceKind?
    /// The tree of the present content, clean; the empty tree where the keyspace does not exist.
    public var tree: MerkleTree
    /// The applied index at which `tree` holds; zero for a plain client.
    public var index = LogIndex.zero
    /// A random number, for the fingerprints of the first comparison.
    public var salt: UInt64
    /// The last operation of this session that is applied.
    public var lastOrdinal = Ordinal.zero
    /// Conflicts among the applied operations.
    public var conflicts: UInt64 = 0
    public var credit = SyncLimits.credit
    /// Patterns of what the sender leaves out of its content.
    public var exclude: [String] = []
    /// The paths to which the peer limits its content; empty for all of it.
    package var paths: [[UInt8]] = []
    /// The mark at which the sender's content is wanted; zero: as it is now.
    public var mark = LogIndex.zero
    /// The caller answers signature requests and rebuilds delta groups.
    package var takesDeltas = false
    /// Whether it takes groups with held pieces even without `takesDeltas`.
    package var holdsPieces: Bool = false
    package var pushState = PushState.unknown
    /// The sender's hello, if it has arrived before this side's.
    package var opening: Hello?
    /// The sender has no root, and the caller reports the result of each patch with `sealed(at:)`, without being asked to seal.
    package var isStream: Bool = false

    public init(keyspace: KeyspaceName, kind: KeyspaceKind?, tree: MerkleTree, salt: UInt64) {
      precondition(tree.isClean, "a tree with changes that are not in its root")
      (self.keyspace, self.kind, self.tree, self.salt) = (keyspace, kind, tree, salt)
    }
  }

  private enum Phase: Sendable {
    case greeting
    /// The sender compares and sends operations, in any order.
    case open
    /// The patch has ended; the sender waits.
    case sealing
    case finished
  }

  private let configuration: Configuration
  private var phase = Phase.greeting
  private var responder: TreeDiffResponder
  private var hasUnsealedChunks = false
  private var seals = 0
  /// The rounds in which the sender has asked about the content, and the last of them.
  private var comparisons: Int = 0
  private var comparedRound: Int?
  private var conflicts: UInt64
  private var outcome: SyncOutcome?

  /// The sender's hello.
  public private(set) var peer: Hello?

  /// Both sides have the same content, and know it.
  public var isFinished: Bool { phase == .finished }

  public init(_ configuration: Configuration) {
    self.configuration = configuration
    conflicts = configuration.conflicts
    responder = TreeDiffResponder(tree: configuration.tree, salt: configuration.salt, firstRead: 1)
  }

  public func start() -> [SyncAction] {
    var hello = Hello(role: .receiver, keyspace: configuration.keyspace)
    hello.kind = configuration.kind
    hello.root = configuration.tree.root
    hello.entries = UInt64(configuration.tree.count)
    hello.bytes = UInt64(configuration.tree.bytes)
    hello.index = configuration.index
    hello.salt = configuration.salt
    hello.lastOrdinal = configuration.lastOrdinal
    hello.credit = UInt64(configuration.credit)
    hello.exclude = configuration.exclude
    hello.paths = configuration.paths
    hello.mark = configuration.mark
    hello.openRequests = UInt32(SyncLimits.openRequests)
    hello.sealsInFlight = configuration.isStream ? UInt32(SyncLimits.sealsInFlight) : 1
    hello.takesDeltas = configuration.takesDeltas
    hello.takesHeldPieces = configuration.takesDeltas || configuration.holdsPieces
    hello.takesSnappy = true
    hello.pushState = configuration.pushState
    hello.expandsRoot = expandsRoot
    return [.send(.hello(hello))]
  }

  private var expandsRoot: Bool {
    guard let sender = configuration.opening, sender.expandsRoot, let root = sender.root else { return false }
    return root != configuration.tree.root && configuration.tree.count > MerkleTree.leafCapacity
  }

  // MARK: Events

  /// - Throws: `SyncProtocolError`: the session is over.
  public mutating func receive(_ message: SyncMessage) throws(SyncProtocolError) -> [SyncAction] {
    guard peer != nil || message.isHello else { throw .violation("the first message is not a hello") }
    switch (message, phase) {
    case (.hello(let hello), .greeting): return try greet(hello)
    case (.expand(let expand), .open):
      guard peer?.root != nil else { throw .violation("a sender without a root compares") }
      try countComparison()
      return try responder.respond(to: expand)
    case (.chunk(let chunk), .open): return try receive(chunk)
    case (.signatureRequest, .open) where configuration.takesDeltas && peer?.isCompareOnly == false:
      try countComparison()
      return []
    case (.report, _): return []
    default: throw .violation("the sender sent \(message.name) out of turn")
    }
  }

  /// Takes the records that `readRecords` asked for.
  /// - Throws: `SyncProtocolError` when the content has grown beyond the limits of a response.
  public mutating func recordsRead(
    _ id: UInt64, _ records: [DigestRecord], isEnd: Bool
  ) throws(SyncProtocolError) -> [SyncAction] {
    try responder.recordsRead(id, records, isEnd: isEnd)
  }

  /// Operations up to `ordinal` are durable, applied and visible.
  /// - Parameter conflicts: all conflicts of this session so far.
  public mutating func applied(
    through ordinal: Ordinal, index: LogIndex, conflicts: UInt64
  ) -> [SyncAction] {
    self.conflicts = conflicts
    return [.send(.ack(Ack(ordinal: ordinal, index: index, conflicts: conflicts)))]
  }

  /// Takes the result of `seal`: every operation of the patch is applied, and `tree` holds at `index`.
  /// - Parameter salt: a random number, for the next comparison.
  public mutating func sealed(tree: MerkleTree, index: LogIndex, salt: UInt64) -> [SyncAction] {
    guard case .sealing = phase, let peer else { preconditionFailure("no seal was asked for") }
    seals += 1
    hasUnsealedChunks = false
    let position = SyncPosition(index: index, content: tree.position)
    let isEqual = tree.root == peer.root
    let result = SealResult(
      index: index, root: tree.root, entries: UInt64(tree.count), bytes: UInt64(tree.bytes),
      isEqual: isEqual, salt: salt, conflicts: conflicts)
    let outcome =
      isEqual || peer.root == nil
      ? SyncOutcome.sealed(position, rounds: seals, conflicts: conflicts)
      : .differs(position, rounds: seals, conflicts: conflicts)
    self.outcome = outcome
    guard isEqual else {
      phase = .open
      responder = TreeDiffResponder(tree: tree, salt: salt, firstRead: responder.firstReadOfNextRound)
      return [.send(.sealResult(result))]
    }
    phase = .finished
    return [.send(.sealResult(result)), .finish(outcome)]
  }

  /// Takes the position behind the next patch of a stream, after `applied` has taken the patch's last operation.
  package func sealed(at position: SyncPosition) -> SyncMessage {
    let content = position.content
    return .sealResult(
      SealResult(
        index: position.index, root: content.root, entries: UInt64(content.entries),
        bytes: UInt64(content.bytes), isEqual: false, salt: 0, conflicts: conflicts))
  }

  /// The sender half-closed.
  /// - Throws: `SyncProtocolError` when it ends too early.
  public mutating func ended() throws(SyncProtocolError) -> SyncOutcome {
    guard let peer, !hasUnsealedChunks else {
      throw .violation("the session ends \(peer == nil ? "before a hello" : "within a patch")")
    }
    phase = .finished
    if let outcome { return outcome }
    guard peer.isCompareOnly || peer.root == nil else {
      throw .violation("the session ends before its comparison is over")
    }
    let position = SyncPosition(index: configuration.index, content: configuration.tree.position)
    return peer.isCompareOnly
      ? .compared(position, differences: 0) : .sealed(position, rounds: 0, conflicts: 0)
  }

  // MARK: Decisions

  private mutating func greet(_ hello: Hello) throws(SyncProtocolError) -> [SyncAction] {
    try hello.check(is: .sender, of: configuration.keyspace, kind: configuration.kind)
    guard hello.isCompareOnly || hello.session != nil else {
      throw .violation("the sender's hello has no session")
    }
    guard !hello.isCompareOnly || hello.root != nil else {
      throw .violation("the sender compares only, and has no root")
    }
    peer = hello
    guard hello.root == configuration.tree.root else {
      phase = .open
      return expandsRoot ? try receive(.expand(.ofRoot)) : []
    }
    phase = .finished
    let index = max(hello.index, configuration.index)
    let equal = SyncOutcome.equal(SyncPosition(index: index, content: configuration.tree.position))
    outcome = equal
    return [.finish(equal)]
  }

  private mutating func receive(_ chunk: Chunk) throws(SyncProtocolError) -> [SyncAction] {
    guard peer?.isCompareOnly == false else { throw .violation("a compare-only sender sent a chunk") }
    hasUnsealedChunks = !(chunk.isLast && configuration.isStream)
    guard chunk.isLast, !configuration.isStream else { return [] }
    phase = .sealing
    responder.endRound()
    return [.seal]
  }

  /// Each comparison may read all of the content, whereas a patch costs only what it changes.
  private mutating func countComparison() throws(SyncProtocolError) {
    if exchange(&comparedRound, with: seals) != seals { comparisons += 1 }
    guard comparisons > SyncLimits.rounds else { return }
    throw SyncProtocolError(.limit, "more than \(SyncLimits.rounds) comparisons in one session")
  }
}
