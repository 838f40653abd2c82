private import DequeModule

/// One round of finding what differs between our tree and the receiver's, from the lowest key to the highest:
/// `TreeDescent` finds the ranges that differ, `EntryDiff` compares the entries in them, a window at a time. Each window takes
/// round trips, so that several are compared at once where the receiver takes several requests.
struct TreeDiff: Sendable {
  private struct Window: Sendable {
    var entries: EntryDiff
    /// What differs in it, once it is done: keys rise within a round, and those before it come first.
    var plan: [PlannedOperation] = [] {
      didSet { planKeyBytes = plan.reduce(0) { $0 + $1.key.count } }
    }
    private(set) var planKeyBytes = 0
  }

  private var descent: TreeDescent
  /// In key order.
  private var windows: Deque<Window> = []
  private var isDescending = false
  private(set) var isDone = false
  private var nextRead: UInt64
  /// The format in which the next windows request keys.
  var keyFormat = Expand.KeyFormat.full
  private let ignoresExtraEntries: Bool
  /// Windows that the receiver lets be compared at once, and those of them for which there is memory.
  private let windowLimit: Int
  private var windowsAtOnce = 1

  /// Entries compared at once: few at first, since keys may be long, then what the keys so far allow.
  private var window = SyncLimits.windowEntries / 8
  private var keysSeen = 0
  private var keyBytesSeen = 0

  /// - Parameters:
  ///   - peerEntries: the number of entries under the receiver's root.
  ///   - ignoresExtraEntries: does not look for entries that only the receiver has.
  ///   - openRequests: how many requests the receiver takes before its first response.
  ///   - firstRead: the number of the first request for records.
  init(
    own tree: MerkleTree, peerEntries: Int, salt: UInt64, ignoresExtraEntries: Bool = false,
    openRequests: Int = 1,
    firstRead: UInt64
  ) {
    self.ignoresExtraEntries = ignoresExtraEntries
    descent = TreeDescent(
      own: tree, peerEntries: peerEntries, salt: salt, ignoresExtraEntries: ignoresExtraEntries)
    windowLimit = max(1, min(SyncLimits.windowsAtOnce, openRequests - 1))
    nextRead = firstRead
  }

  var firstReadOfNextRound: UInt64 { nextRead }

  /// Continues by one step: to the next request, read or plan.
  /// - Parameter hasRoom: enough planned operations have been taken, so that more may be planned. Comparing goes on meanwhile.
  /// - Returns: nothing when it has to wait.
  mutating func advance(hasRoom: Bool) -> [SyncAction] {
    guard !isDone else { return [] }
    while let first = windows.first, first.entries.isDone, hasRoom || first.plan.isEmpty {
      windows.removeFirst()
      if !first.plan.isEmpty { return [.plan(first.plan)] }
    }
    if hasRoom, !windows.isEmpty {
      // One whose records stream plans page by page: the first alone may.
      let actions = windows[0].entries.resume()
      if !actions.isEmpty { return actions }
    }
    if !windows.contains(where: \.entries.isMatching),
      let next = windows.firstIndex(where: \.entries.isFetched),
      next == 0 || hasRoomToMatch
    {
      return windows[next].entries.match()
    }
    // The receiver keeps what it named until a window is done. It may name more than its tree counted, since others
    // write meanwhile: a quarter of what it keeps is left for that.
    let kept = windows.reduce(0) { $0 + $1.entries.peerEntries }
    guard !isDescending, windows.count < windowsAtOnce, windows.last?.entries.isStreaming != true,
      windows.isEmpty || kept + window <= windowLimit * SyncLimits.windowEntries / 4 * 3
    else { return [] }
    switch descent.next(window: window) {
    case .finished:
      isDone = windows.isEmpty
      return []
    case .request(let expand):
      isDescending = true
      return [.send(.expand(expand))]
    case .compare(let ranges):
      var next = EntryDiff(
        ranges, window: window, salt: descent.salt, ignoresExtraEntries: ignoresExtraEntries,
        keyFormat: keyFormat, firstRead: nextRead)
      nextRead += Self.readsOfWindow
      let actions = next.start(with: &descent)
      windows.append(Window(entries: next))
      // Nothing to request: it waits for its turn.
      return actions.isEmpty ? advance(hasRoom: hasRoom) : actions
    }
  }

  /// Whether another window may be matched although those before it are not planned: what is planned, or known but for its
  /// keys, takes memory.
  private var hasRoomToMatch: Bool {
    let entries = windows.reduce(0) { $0 + $1.plan.count + $1.entries.unmatched.entries }
    let keyBytes = windows.reduce(0) { $0 + $1.planKeyBytes + $1.entries.unmatched.keyBytes }
    return entries <= SyncLimits.waitingEntries - SyncLimits.windowEntries
      && keyBytes <= SyncLimits.windowKeyBytes
  }

  /// More than the pages of any window.
  private static let readsOfWindow: UInt64 = 1 << 36

  mutating func receive(_ frontier: Frontier) throws(SyncProtocolError) -> [SyncAction] {
    guard let index = windows.firstIndex(where: { $0.entries.openRequest == frontier.request }) else {
      var hasher = SHA256()
      try descent.receive(frontier, using: &hasher)
      isDescending = false
      return []
    }
    var frontier = frontier
    if windows[index].entries.keyFormat != .full { frontier.keys = try frontier.unpackedKeys() }
    for entry in frontier.keys { countKey(entry.key) }
    return keep(try windows[index].entries.receive(frontier, with: &descent), of: index)
  }

  /// Takes a page of records. A page for an earlier round has no effect.
  mutating func recordsRead(_ id: UInt64, _ records: [DigestRecord], isEnd: Bool) -> [SyncAction] {
    guard let index = windows.firstIndex(where: { $0.entries.lastRead == id }) else { return [] }
    for record in records { countKey(record.key) }
    var hasher = SHA256()
    return keep(
      windows[index].entries.recordsRead(records, isEnd: isEnd, with: &descent, using: &hasher), of: index)
  }

  /// - Returns: the actions of a window, without what it plans, unless its records stream: `advance` has that when it is time.
  private mutating func keep(_ actions: [SyncAction], of index: Int) -> [SyncAction] {
    if windows[index].entries.isDone {
      let affordable = SyncLimits.windowKeyBytes / max(1, keyBytesSeen / max(1, keysSeen))
      window = max(4 * MerkleTree.leafCapacity, min(2 * window, SyncLimits.windowEntries, affordable))
      windowsAtOnce = max(1, min(windowLimit, affordable / window))
    }
    guard !windows[index].entries.isStreaming else { return actions }
    return actions.filter { action in
      guard case .plan(let operations) = action else { return true }
      windows[index].plan += operations
      return false
    }
  }

  private mutating func countKey(_ key: [UInt8]) {
    keysSeen += 1
    keyBytesSeen += key.count
  }
}

/// The sender's descent through two Merkle trees: a stack of differing ranges, of which the lowest is resolved first.
/// One request expands a group of ranges; the others wait, so that memory stays bounded.
struct TreeDescent: Sendable {
  enum Next {
    /// Send this request to the receiver, and pass its response to `receive`.
    case request(Expand)
    /// These ranges, the lowest, have only leaves left: compare their entries.
    case compare([DifferingRange])
    case finished
  }

  private enum PendingRequest: Sendable {
    case subtrees([DifferingRange], Expand)
    case bounds(DifferingRange, [Int], Expand)
  }

  let salt: UInt64
  private let ignoresExtraEntries: Bool
  /// In descending key order: the last is the lowest.
  private var ranges: [DifferingRange] = []
  private var pending: PendingRequest?
  /// The entry counts in the responses that ranges refer to, and the number of such ranges.
  private var responses: [UInt64: (counts: [Int], uses: Int)] = [:]
  private var keptSubtrees = 0
  private var releases: [UInt64] = []
  private var lastRequest: UInt64 = 0

  init(own tree: MerkleTree, peerEntries: Int, salt: UInt64, ignoresExtraEntries: Bool) {
    self.salt = salt
    self.ignoresExtraEntries = ignoresExtraEntries
    keep(counts: [peerEntries], of: 0)
    push(
      DifferingRange(
        keys: .all, own: [tree.rootSubtree], source: 0, peerIndices: 0..<(peerEntries == 0 ? 0 : 1),
        counts: [peerEntries]))
  }

  /// - Parameter window: entries of both sides that may be compared at once.
  mutating func next(window: Int) -> Next {
    precondition(pending == nil, "request \(lastRequest) has no response yet")
    while let lowest = ranges.last, lowest.isEmpty || ignoresExtraEntries && lowest.ownEntries == 0 {
      _ = pop()
    }
    guard let lowest = ranges.last else { return .finished }
    if lowest.peerIndices.isEmpty { return .compare(takeLeaves(window: window)) }

    let limit = requestLimit
    let isTooWide =
      lowest.peerHasLeavesOnly
      ? lowest.peerEntries > window && lowest.peerIndices.count > 1 : lowest.peerIndices.count > limit
    if isTooWide { return .request(requestBounds(limit: limit, window: window)) }
    return requestSubtrees(limit: limit) ?? .compare(takeLeaves(window: window))
  }

  /// The number of subtrees that the next request may name, with room left for those further down.
  private var requestLimit: Int {
    let free = SyncLimits.keptSubtrees - keptSubtrees
    return max(1, min(SyncLimits.subtreesPerRequest, free >> (SyncLimits.levels + 1)))
  }

  /// Expands the lowest ranges as long as they share their source, unless all have only leaves. Leaves
  /// among them are sent again: then one request can name the entries of the whole group.
  private mutating func requestSubtrees(limit: Int) -> Next? {
    let source = ranges[ranges.count - 1].source
    var (first, count, hasInner) = (ranges.count, 0, false)
    while first > 0 {
      let range = ranges[first - 1]
      if !range.peerIndices.isEmpty {
        guard range.source == source, count + range.peerIndices.count <= limit else { break }
        count += range.peerIndices.count
        hasInner = hasInner || !range.peerHasLeavesOnly
      }
      first -= 1
    }
    guard hasInner else { return nil }
    var group: [DifferingRange] = []
    while ranges.count > first { group.append(pop()) }
    let runs = group.filter { !$0.peerIndices.isEmpty }.map(\.peerIndices)
    let expand = expand(source, .tree, runs)
    pending = .subtrees(group, expand)
    return .request(expand)
  }

  /// Requests keys at which to divide the lowest range into smaller ones.
  private mutating func requestBounds(limit: Int, window: Int) -> Expand {
    addUse(of: ranges[ranges.count - 1].source)  // the smaller ranges will refer to it
    let range = pop()
    let counts = responses[range.source, default: ([], 0)].counts
    var starts: [Int] = []
    var (entries, subtrees) = (0, 0)
    for index in range.peerIndices {
      if subtrees > 0, entries + counts[index] > window / 2 || subtrees >= limit {
        starts.append(index)
        if starts.count == SyncLimits.boundsPerRequest { break }
        (entries, subtrees) = (0, 0)
      }
      entries += counts[index]
      subtrees += 1
    }
    let expand = expand(range.source, .keys, starts.map { $0..<$0 + 1 })
    pending = .bounds(range, starts, expand)
    return expand
  }

  /// Takes the lowest ranges whose entries fit the window, and at least one.
  private mutating func takeLeaves(window: Int) -> [DifferingRange] {
    var taken: [DifferingRange] = []
    var (entries, source) = (0, UInt64?.none)
    while let range = ranges.last, range.peerIndices.isEmpty || range.peerHasLeavesOnly {
      entries += range.peerEntries + range.ownEntries
      if !range.peerIndices.isEmpty {
        guard source == nil || source == range.source else { break }
        source = range.source
      }
      guard taken.isEmpty || entries <= window else { break }
      taken.append(pop())
    }
    return taken
  }

  // MARK: Responses

  /// Takes the response to the last request; lower bounds fit one message.
  mutating func receive(_ frontier: Frontier, using hasher: inout SHA256) throws(SyncProtocolError) {
    guard let request = exchange(&pending, with: nil) else {
      throw .violation("frontier \(frontier.request) was not requested")
    }
    switch request {
    case .subtrees(let group, let expand):
      try frontier.check(respondsTo: expand)
      try divide(group, by: frontier, using: &hasher)
    case .bounds(let range, let starts, let expand):
      try frontier.check(respondsTo: expand)
      guard frontier.keys.count == starts.count else {
        throw .violation("\(frontier.keys.count) lower bounds for \(starts.count) subtrees")
      }
      let counts = responses[range.source, default: ([], 0)].counts
      let smaller = try range.divided(at: starts, bounds: frontier.keys, counts: counts)
      for range in smaller.reversed() { push(range) }
      removeUse(of: range.source)
    }
  }

  private mutating func divide(
    _ group: [DifferingRange], by frontier: Frontier, using hasher: inout SHA256
  ) throws(SyncProtocolError) {
    let peer = PeerSubtrees(
      source: frontier.request, fingerprints: frontier.fingerprints, counts: frontier.counts.map { Int($0) })
    guard peer.counts.count == peer.fingerprints.count, frontier.keys.isEmpty else {
      throw .violation(
        "frontier \(frontier.request) has \(peer.counts.count) counts for \(peer.fingerprints.count) subtrees"
      )
    }
    var (smaller, first, run) = ([DifferingRange](), 0, 0)
    for range in group {
      guard !range.peerIndices.isEmpty else {
        smaller.append(range)
        continue
      }
      let indices = first..<first + Int(frontier.sizes[run])
      let total = peer.counts[indices].reduce(0, +)
      let minimum = range.peerIndices.count + (range.peerHasLeavesOnly ? 0 : 1)
      // The counts add up, and subtrees multiply: so the descent ends, whatever the receiver sends.
      guard total == range.peerEntries, indices.count >= minimum, !peer.counts[indices].contains(0) else {
        throw .violation("\(indices.count) subtrees of \(total) entries for \(range.peerEntries) entries")
      }
      smaller += try range.divided(by: peer, indices: indices, salt: salt, using: &hasher)
      (first, run) = (indices.upperBound, run + 1)
    }
    keep(counts: peer.counts, of: peer.source)
    addUse(of: peer.source)
    for range in smaller.reversed() { push(range) }
    removeUse(of: peer.source)
  }

  // MARK: Bookkeeping

  /// Numbers a request, and tells the receiver which responses it may forget.
  mutating func expand(_ source: UInt64, _ mode: Expand.Mode, _ runs: [Range<Int>]) -> Expand {
    lastRequest += 1
    return Expand(
      request: lastRequest, source: source, mode: mode,
      runs: runs.map { UInt32($0.lowerBound)..<UInt32($0.upperBound) },
      release: exchange(&releases, with: []))
  }

  /// Releases an ENTRIES response, to which no range refers.
  mutating func release(_ request: UInt64) { releases.append(request) }

  private mutating func keep(counts: [Int], of source: UInt64) {
    responses[source] = (counts, 0)
    keptSubtrees += counts.count
  }

  private mutating func push(_ range: DifferingRange) {
    if !range.peerIndices.isEmpty { addUse(of: range.source) }
    ranges.append(range)
  }

  private mutating func pop() -> DifferingRange {
    let range = ranges.removeLast()
    if !range.peerIndices.isEmpty { removeUse(of: range.source) }
    return range
  }

  private mutating func addUse(of source: UInt64) { responses[source]?.uses += 1 }

  private mutating func removeUse(of source: UInt64) {
    responses[source]?.uses -= 1
    guard let response = responses[source], response.uses == 0 else { return }
    responses[source] = nil
    keptSubtrees -= response.counts.count
    releases.append(source)
  }
}

extension Expand {
  /// The first request of a comparison with a receiver whose root is no leaf.
  static let ofRoot: Expand = Expand(request: 1, source: 0, mode: .tree, runs: [0..<1], release: [0])
}
