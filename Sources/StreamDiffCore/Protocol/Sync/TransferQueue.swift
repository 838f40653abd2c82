import DequeModule

/// Decides which transfers of a server run, and in which order the others start.
///
/// A transfer that compares or compresses needs one of a few slots. Slow clients may keep theirs for hours, so pulls leave an
/// eighth of the slots to pushes, comparisons and repairs, and long pulls leave another eighth to short ones. Light transfers
/// need no slot, and have a far higher limit of their own.
///
/// The oldest transfer that may run starts first. No `Crowd` can take all of a reserve.
package struct TransferQueue: Sendable {
  /// Clients that want the same content, as the machines of a channel do.
  package struct Crowd: Hashable, Sendable {
    private let keyspace: KeyspaceName
    private let version: String?
    private let base: Digest?

    /// - Parameter base: the root that they start from, if that distinguishes them.
    package init(keyspace: KeyspaceName, version: String?, base: Digest? = nil) {
      self.keyspace = keyspace
      self.version = version
      self.base = base
    }
  }

  package enum Kind: Hashable, Sendable {
    /// A read that finds out what its client needs, or sends patches that are already encoded.
    case light(Crowd)
    case shortPull(Crowd)
    case longPull
    case comparison(Crowd)
    /// A push, a mirror or a repair.
    case other

    package var isLight: Bool { if case .light = self { true } else { false } }

    package var isPull: Bool {
      switch self {
      case .shortPull, .longPull: true
      case .light, .comparison, .other: false
      }
    }
  }

  private struct Waiter {
    let id: UInt64
    let arrival: UInt64
  }

  /// The number of slots.
  package let limit: Int
  /// The slots that all pulls may take.
  package let pullLimit: Int
  package let longPullLimit: Int
  /// Light transfers that may run at once.
  package let lightLimit: Int
  package private(set) var slots: [UInt64: Kind] = [:]
  package private(set) var light: [UInt64: Kind] = [:]
  private var waiting: [UInt64: (kind: Kind, arrival: UInt64)] = [:]
  /// The waiters of each kind, in order of arrival. No line is empty.
  private var lines: [Kind: Deque<Waiter>] = [:]
  private var runningCounts: [Kind: Int] = [:]
  private var runningPulls = 0
  private var arrivals: UInt64 = 0

  package init(limit: Int, lightLimit: Int? = nil) {
    precondition(limit > 0, "a limit of \(limit) transfers")
    let reserve = max(1, limit / 8)
    self.limit = limit
    self.lightLimit = lightLimit ?? max(1024, 16 * limit)
    pullLimit = max(1, limit - reserve)
    longPullLimit = max(1, pullLimit - reserve)
  }

  /// - Returns: `nil` unless the transfer runs.
  package func kind(of id: UInt64) -> Kind? { slots[id] ?? light[id] }

  /// Whether a transfer of this kind would start now. If so, none of its kind is waiting.
  package func admits(_ kind: Kind) -> Bool {
    let own = runningCounts[kind, default: 0]
    let free = limit - slots.count
    let freeForPulls = min(free, pullLimit - runningPulls)
    let readers = slots.count - runningCounts[.other, default: 0]
    // A crowd enters the reserves only while it has fewer slots than are free.
    func mayTake(oneOf free: Int) -> Bool { readers < longPullLimit ? free > 0 : own < free }
    switch kind {
    // A crowd stops at seven eighths of what the others leave.
    case .light: return own < 7 * (lightLimit - light.count)
    case .shortPull: return mayTake(oneOf: freeForPulls)
    case .longPull: return own < longPullLimit && mayTake(oneOf: freeForPulls)
    case .comparison: return mayTake(oneOf: free)
    case .other: return free > 0
    }
  }

  /// - Returns: whether the transfer runs now.
  package mutating func add(_ id: UInt64, _ kind: Kind) -> Bool {
    precondition(self.kind(of: id) == nil && waiting[id] == nil, "transfer \(id) is added twice")
    if admits(kind) {
      start(id, kind)
      return true
    }
    arrivals += 1
    waiting[id] = (kind, arrivals)
    lines[kind, default: []].append(Waiter(id: id, arrival: arrivals))
    return false
  }

  /// Removes a transfer that runs or waits.
  /// - Returns: the transfers that start in its place.
  package mutating func remove(_ id: UInt64) -> [UInt64] {
    guard waiting[id] == nil else {
      leaveLine(id)
      return []
    }
    stop(id)
    return startWaiters()
  }

  /// Gives a running transfer another kind, unless it would have to wait for that.
  /// - Returns: the transfers that start in its place; `nil` if it stays as it is.
  package mutating func change(_ id: UInt64, to kind: Kind) -> [UInt64]? {
    guard self.kind(of: id) != nil, admits(kind) else { return nil }
    stop(id)
    start(id, kind)
    return startWaiters()
  }

  /// The running transfers whose end may let a waiting one start. A crowd that has its share of light transfers is not blocked.
  package var blocking: [UInt64] {
    var blocking: [UInt64] = []
    if light.count == lightLimit, lines.keys.contains(where: \.isLight) { blocking += light.keys }
    let wanted = lines.keys.filter { !$0.isLight }
    guard !wanted.isEmpty else { return blocking }
    let isAnySlotUseful = wanted.contains { kind in
      guard kind.isPull else { return true }
      return runningPulls < (kind == .longPull ? longPullLimit : pullLimit)
    }
    return blocking + slots.filter { isAnySlotUseful || $0.value.isPull }.keys
  }

  private mutating func start(_ id: UInt64, _ kind: Kind) {
    if kind.isLight { light[id] = kind } else { slots[id] = kind }
    if kind.isPull { runningPulls += 1 }
    runningCounts[kind, default: 0] += 1
  }

  private mutating func stop(_ id: UInt64) {
    guard let kind = slots.removeValue(forKey: id) ?? light.removeValue(forKey: id) else { return }
    if kind.isPull { runningPulls -= 1 }
    runningCounts[kind, default: 0] -= 1
    if runningCounts[kind] == 0 { runningCounts[kind] = nil }
  }

  private mutating func startWaiters() -> [UInt64] {
    var started: [UInt64] = []
    while let (waiter, kind) = nextToStart {
      leaveLine(waiter.id)
      start(waiter.id, kind)
      started.append(waiter.id)
    }
    return started
  }

  private var nextToStart: (waiter: Waiter, kind: Kind)? {
    var oldest: (waiter: Waiter, kind: Kind)?
    for (kind, line) in lines where line[0].arrival < oldest?.waiter.arrival ?? .max && admits(kind) {
      oldest = (line[0], kind)
    }
    return oldest
  }

  private mutating func leaveLine(_ id: UInt64) {
    guard let (kind, arrival) = waiting.removeValue(forKey: id), var line = lines.removeValue(forKey: kind)
    else { preconditionFailure("transfer \(id) is not waiting") }
    line.remove(at: line.partitioningIndex { $0.arrival >= arrival })
    if !line.isEmpty { lines[kind] = line }
  }
}
