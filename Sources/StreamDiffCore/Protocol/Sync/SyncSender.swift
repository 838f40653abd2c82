private import DequeModule

/// The side of a session that has the wanted content. It finds what differs, plans the operations that make
/// the receiver equal, and has the result sealed: a pure state machine, used by push and pull.
///
/// The caller passes every received message to `receive`, then does its own part (an Ack moves its
/// in-flight window, a hint its credit), then performs the actions in their order.
public struct SyncSender: Sendable {
  public struct Configuration: Sendable {
    public var keyspace: KeyspaceName
    /// The kind of the content; `nil` accepts the receiver's.
    public var kind: KeyspaceKind?
    public var session: SessionID
    /// The applied index at which `tree` holds; zero for a plain client.
    public var index = LogIndex.zero
    /// The tree of the content to send, clean.
    public var tree: MerkleTree
    /// Plan what differs, and send no operations.
    public var isCompareOnly = false
    /// Compare only: do not look for entries that only the receiver has.
    public var ignoresExtraEntries = false
    /// An earlier connection of the session received the receiver's hello.
    public var resumes = false
    /// The last operation that the receiver acknowledged over earlier connections.
    public var acknowledged = Ordinal.zero
    /// The name of who pushes, for people.
    public var writer = ""
    /// Patterns of what the receiver leaves out of its content.
    public var exclude: [String] = []
    /// The paths to which the peer limits its content; empty for all of it.
    package var paths: [[UInt8]] = []
    package var pushState = PushState.unknown
    package var topMode: TopMode?
    /// Operations in key order that replace the first comparison. The seal still checks the roots.
    package var knownChanges: [PlannedOperation]?
    package var publish: PublishRequest?
    /// The sender has no root, and gets its operations through `feed`. It sends nothing to a receiver that has entries.
    /// The caller checks the root of the seal.
    package var isFed = false
    /// If the receiver accepts it, the caller sends a patch in place of the first comparison.
    package var patchOffer: PatchOffer?
    /// The receiver reads this side's hello before it sends its own, so it can add the first frontier.
    package var greetsFirst: Bool = false

    public init(keyspace: KeyspaceName, kind: KeyspaceKind?, session: SessionID, tree: MerkleTree) {
      precondition(tree.isClean, "a tree with changes that are not in its root")
      (self.keyspace, self.kind, self.session, self.tree) = (keyspace, kind, session, tree)
    }
  }

  private enum Phase: Sendable {
    case greeting
    case comparing
    case feeding
    /// The caller sends a patch, from which the receiver makes the operations of the first round.
    case patching
    case sealing
    case finished
  }

  private let configuration: Configuration
  private var phase = Phase.greeting
  /// The comparison of this round. (Beside the phase, not in it, so that a step copies nothing.)
  private var comparison: TreeDiff?
  private var backlog = PlanBacklog()
  private var planned = 0
  /// The last operation that the receiver has made from a patch.
  private var lastPatched: Ordinal?

  /// The receiver's hello.
  public private(set) var peer: Hello?
  /// 1 in the first comparison.
  public private(set) var round = 0
  /// The receiver's last acknowledgement.
  public private(set) var acknowledged: Ack?

  /// The format in which to request keys, if the receiver takes deltas. With another than `.full`, planned operations
  /// may have short keys and withheld digests, and must travel in delta groups.
  package var keyFormat = Expand.KeyFormat.full

  public init(_ configuration: Configuration) { self.configuration = configuration }

  /// The number of the first operation that the caller sends on this connection; known before it is planned.
  public var firstOrdinal: Ordinal { (lastPatched ?? peer?.lastOrdinal ?? .zero) + 1 }

  /// Operations planned and not yet taken.
  public var operationsAhead: Int { backlog.entries }

  public func start() -> [SyncAction] {
    var hello = Hello(role: .sender, keyspace: configuration.keyspace)
    hello.kind = configuration.kind
    hello.session = configuration.session
    hello.root = configuration.isFed ? nil : configuration.tree.root
    hello.entries = UInt64(configuration.tree.count)
    hello.bytes = UInt64(configuration.tree.bytes)
    hello.index = configuration.index
    hello.isCompareOnly = configuration.isCompareOnly
    hello.resumes = configuration.resumes
    hello.writer = configuration.writer
    hello.exclude = configuration.exclude
    hello.paths = configuration.paths
    hello.pushState = configuration.pushState
    hello.topMode = configuration.topMode
    hello.publish = configuration.publish
    hello.patchOffer = configuration.patchOffer
    hello.expandsRoot = asksForRoot
    return [.send(.hello(hello))]
  }

  /// Whether to ask for the first frontier in the hello. The first round must then be a comparison.
  private var asksForRoot: Bool {
    let compares =
      configuration.patchOffer == nil && configuration.knownChanges == nil && !configuration.isFed
    let needsOnlyHello = configuration.ignoresExtraEntries && configuration.tree.count == 0
    return configuration.greetsFirst && compares && !needsOnlyHello
  }

  // MARK: Events

  /// - Throws: `SyncProtocolError`: the session is over.
  public mutating func receive(_ message: SyncMessage) throws(SyncProtocolError) -> [SyncAction] {
    guard peer != nil || message.isHello else { throw .violation("the first message is not a hello") }
    switch (message, phase) {
    case (.hello(let hello), .greeting): return try greet(hello)
    case (.frontier(let frontier), .comparing): return advance(try comparison?.receive(frontier) ?? [])
    // The hello has shown that an earlier connection completed the push.
    case (.frontier, .finished) where peer?.expandsRoot == true && round == 0: break
    case (.ack(let ack), _): try acknowledge(ack)
    case (.sealResult(let result), .sealing), (.sealResult(let result), .patching): return try finish(result)
    // The receiver's refusal may arrive after the caller has withdrawn the patch.
    case (.rootPatch, _) where peer?.takesPatch == true && lastPatched == nil: return withdrawPatch()
    case (.hint, _), (.signatures, .comparing), (.signatures, .sealing): break
    default: throw .violation("the receiver sent \(message.name) out of turn")
    }
    return []
  }

  /// Takes the records that `readRecords` asked for.
  public mutating func recordsRead(
    _ id: UInt64, _ records: [DigestRecord], isEnd: Bool
  ) -> [SyncAction] {
    guard let actions = comparison?.recordsRead(id, records, isEnd: isEnd) else { return [] }
    return advance(actions)
  }

  /// The caller took operations off its queue of planned ones: it wrote them, or, when only comparing,
  /// reported them.
  public mutating func operationsTaken(_ count: Int) -> [SyncAction] {
    backlog.taken(count)
    return advance([])
  }

  /// The caller sends operations that no comparison has planned. The receiver acknowledges them like the others.
  package mutating func operationsAdded(_ count: Int) { backlog.added(count) }

  /// Whether `feed` may be called.
  package var needsFeed: Bool { phase == .feeding && backlog.hasRoom }

  /// - Parameter operations: the next ones in key order; `nil` after the last.
  package mutating func feed(_ operations: [PlannedOperation]?) -> [SyncAction] {
    precondition(phase == .feeding, "operations were fed while \(phase)")
    if let operations { return advance([.plan(operations)]) }
    phase = .sealing
    return [.seal]
  }

  /// Whether the receiver awaits or applies a patch.
  package var isPatching: Bool { phase == .patching }

  /// Compares instead of patching. The caller must not have sent the patch's last frame, unless the receiver has refused it.
  package mutating func withdrawPatch() -> [SyncAction] {
    guard phase == .patching, let peer else { return [] }
    round = 0
    return startRound(peerEntries: peer.entries, salt: peer.salt)
  }

  // MARK: Decisions

  private mutating func greet(_ hello: Hello) throws(SyncProtocolError) -> [SyncAction] {
    try hello.check(is: .receiver, of: configuration.keyspace, kind: configuration.kind)
    guard let root = hello.root else { throw .violation("the receiver's hello has no root") }
    guard hello.published == nil else {
      peer = hello
      phase = .finished
      return [.finish(.equal(peerPosition))]
    }
    try configuration.publish?.check(hello)
    guard hello.lastOrdinal >= configuration.acknowledged || root == configuration.tree.root else {
      throw .violation(
        "the receiver has operation \(hello.lastOrdinal.rawValue) as its last of this session, "
          + "after it acknowledged \(configuration.acknowledged.rawValue)")
    }
    peer = hello
    if configuration.isFed {
      let isEmpty = hello.entries == 0 && hello.lastOrdinal == .zero
      phase = isEmpty ? .feeding : .finished
      round = 1
      return isEmpty ? [] : [.finish(.compared(peerPosition, differences: 0))]
    }
    guard root != configuration.tree.root else {
      phase = .finished
      let index = max(hello.index, configuration.index)
      return [.finish(.equal(SyncPosition(index: index, content: configuration.tree.position)))]
    }
    if hello.takesPatch {
      guard let offer = configuration.patchOffer,
        offer.base == root || offer.mayBePartial || offer.mayUseVersion && hello.retainsBase
      else {
        throw .violation("no patch from \(root) was offered")
      }
      phase = .patching
      round = 1
      return []
    }
    guard let changes = configuration.knownChanges else {
      let actions = startRound(peerEntries: hello.entries, salt: hello.salt)
      guard hello.expandsRoot else { return actions }
      guard asksForRoot, actions.count == 1, case .send(.expand(.ofRoot)) = actions[0] else {
        throw .violation("the receiver expands its root, which was not requested")
      }
      return []
    }
    phase = .sealing
    round = 1
    return advance(changes.isEmpty ? [.seal] : [.plan(changes), .seal])
  }

  private mutating func startRound(peerEntries: UInt64, salt: UInt64) -> [SyncAction] {
    phase = .comparing
    round += 1
    comparison = TreeDiff(
      own: configuration.tree, peerEntries: Int(clamping: peerEntries), salt: salt,
      ignoresExtraEntries: configuration.ignoresExtraEntries, openRequests: Int(peer?.openRequests ?? 0),
      firstRead: comparison?.firstReadOfNextRound ?? 1)
    return advance([])
  }

  /// Continues the comparison after `actions`, as far as the backlog has room.
  private mutating func advance(_ actions: [SyncAction]) -> [SyncAction] {
    var (actions, next) = ([SyncAction](), actions)
    // Later rounds use full keys, and so correct what a collision of short keys has left.
    let format = round == firstComparison && peer?.takesDeltas == true ? keyFormat : .full
    comparison?.keyFormat = format
    repeat {
      for case .plan(let operations) in next {
        backlog.planned(operations)
        planned += operations.count
      }
      actions += next
      guard case .comparing = phase else { return actions }
      next = comparison?.advance(hasRoom: backlog.hasRoom) ?? []
    } while !next.isEmpty
    guard comparison?.isDone == true else { return actions }
    guard configuration.isCompareOnly else {
      phase = .sealing
      return actions + [.seal]
    }
    phase = .finished
    return actions + [.finish(.compared(peerPosition, differences: planned))]
  }

  /// The round whose comparison is expected to find most changes. After a partial patch that is the second.
  private var firstComparison: Int {
    guard lastPatched != nil, let offer = configuration.patchOffer, peer?.isAtBase(of: offer) == false else {
      return 1
    }
    return 2
  }

  private var peerPosition: SyncPosition {
    guard let peer, let root = peer.root else { preconditionFailure("the receiver's hello is missing") }
    let content = KeyspacePosition(
      root: root, entries: Int(clamping: peer.entries), bytes: Int(clamping: peer.bytes))
    return SyncPosition(index: peer.index, content: content)
  }

  private mutating func acknowledge(_ ack: Ack) throws(SyncProtocolError) {
    if phase == .patching, ack.ordinal >= firstOrdinal { lastPatched = ack.ordinal }
    let last = Ordinal(firstOrdinal.rawValue - 1 + backlog.totalTaken)
    guard ack.ordinal >= acknowledged?.ordinal ?? .zero, ack.ordinal <= last else {
      throw .violation("operation \(ack.ordinal.rawValue) is acknowledged; the last sent is \(last.rawValue)")
    }
    acknowledged = ack
  }

  private mutating func finish(_ result: SealResult) throws(SyncProtocolError) -> [SyncAction] {
    guard backlog.entries == 0 else { throw .violation("a seal result came before the end of the patch") }
    let root = configuration.tree.root
    guard configuration.isFed || result.isEqual == (result.root == root) else {
      throw .violation(
        "the seal result calls \(result.root) \(result.isEqual ? "equal to" : "other than") \(root)")
    }
    let isSealed = configuration.isFed || result.isEqual || result.published != nil
    guard isSealed || round == SyncLimits.rounds else {
      return startRound(peerEntries: result.entries, salt: result.salt)
    }
    phase = .finished
    let content = KeyspacePosition(
      root: result.root, entries: Int(clamping: result.entries), bytes: Int(clamping: result.bytes))
    let position = SyncPosition(index: result.index, content: content)
    return [
      .finish(
        isSealed
          ? .sealed(position, rounds: round, conflicts: result.conflicts)
          : .differs(position, rounds: round, conflicts: result.conflicts))
    ]
  }
}

/// Counts operations that are planned and not yet taken, so that planning waits for sending.
private struct PlanBacklog: Sendable {
  private var batches: Deque<(entries: Int, keyBytes: Int)> = []
  private(set) var entries = 0
  private var keyBytes = 0
  private(set) var totalTaken: UInt64 = 0

  /// Whether another window may be planned on top.
  var hasRoom: Bool { entries <= SyncLimits.plannedRoom && keyBytes <= SyncLimits.windowKeyBytes }

  mutating func planned(_ operations: [PlannedOperation]) {
    let bytes = operations.reduce(0) { $0 + $1.key.count }
    batches.append((operations.count, bytes))
    entries += operations.count
    keyBytes += bytes
  }

  mutating func added(_ count: Int) { totalTaken += UInt64(count) }

  mutating func taken(_ count: Int) {
    precondition(count <= entries, "\(count) operations taken of \(entries) planned")
    totalTaken += UInt64(count)
    entries -= count
    var rest = count
    while rest > 0 {
      let portion = min(rest, batches[0].entries)
      batches[0].entries -= portion
      rest -= portion
      if batches[0].entries == 0 { keyBytes -= batches.removeFirst().keyBytes }
    }
  }
}
