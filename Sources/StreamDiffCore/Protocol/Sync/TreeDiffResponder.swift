private import DequeModule

/// The receiver's side of one round of a comparison. It responds to Expands from its tree, as that was at the round's
/// start, and from its present content. It keeps each response until the sender releases it.
struct TreeDiffResponder: Sendable {
  private enum Response: Sendable {
    case subtrees([MerkleTree.Subtree])
    case entries(EntryResponse)

    var subtreeCount: Int { if case .subtrees(let subtrees) = self { subtrees.count } else { 0 } }
    /// Entries by the tree's counts, and those that were found.
    var entryCounts: (requested: Int, found: Int) {
      if case .entries(let entries) = self { (entries.requested, entries.fingerprints.count) } else { (0, 0) }
    }
  }

  private enum Reading: Sendable {
    case none
    case fingerprints
    case keys
  }

  private let salt: UInt64
  private var kept: [UInt64: Response]
  private var keptSubtrees = 1
  private var keptEntries = (requested: 0, found: 0)
  private var lastRequest: UInt64 = 0
  /// Requests that came while the content is read for an earlier one.
  private var waiting: Deque<Expand> = []
  /// The cost of further requests that this round allows.
  private var budget: Int

  /// The purpose of the present reading. (Beside the responses, not in one enum with them, so that a page
  /// copies nothing.)
  private var reading = Reading.none
  private var entries = EntryResponse(request: 0, runs: [])
  private var keys = KeyResponse(request: 0, runs: 0)
  private var cursor: RecordCursor

  init(tree: MerkleTree, salt: UInt64, firstRead: UInt64) {
    self.salt = salt
    kept = [0: .subtrees([tree.rootSubtree])]
    cursor = RecordCursor([], id: firstRead - 1)
    budget = SyncLimits.requestCost(entries: tree.count)
  }

  var firstReadOfNextRound: UInt64 { cursor.request.id + 1 }

  mutating func endRound() {
    (kept, waiting) = ([:], [])
    reading = .none
  }

  // MARK: Requests

  mutating func respond(to expand: Expand) throws(SyncProtocolError) -> [SyncAction] {
    guard expand.request == lastRequest + 1 else {
      throw .violation("request \(expand.request) after request \(lastRequest)")
    }
    lastRequest = expand.request
    guard case .none = reading else {
      guard waiting.count + 1 < SyncLimits.openRequests else {
        throw .violation(
          "request \(expand.request) came before the response to any of the \(SyncLimits.openRequests) before it"
        )
      }
      waiting.append(expand)
      return []
    }
    return try answer(expand)
  }

  private mutating func answer(_ expand: Expand) throws(SyncProtocolError) -> [SyncAction] {
    guard let source = kept[expand.source] else {
      throw .violation("request \(expand.request) names response \(expand.source), which is not kept")
    }
    let runs = try Self.runs(of: expand)
    for request in expand.release { try release(request) }
    let actions = try actions(source, runs, expand)
    budget -= 1 + runs.reduce(0) { $0 + $1.count }
    guard budget >= 0 else {
      throw SyncProtocolError(
        .limit, "request \(expand.request) repeats too much of what has been sent in this round")
    }
    return actions
  }

  private mutating func actions(
    _ source: Response, _ runs: [Range<Int>], _ expand: Expand
  ) throws(SyncProtocolError) -> [SyncAction] {
    switch source {
    case .subtrees(let subtrees):
      guard let last = runs.last, last.upperBound <= subtrees.count else {
        throw .violation("index \(runs.last?.upperBound ?? 0) in a response with \(subtrees.count) subtrees")
      }
      let runs = runs.map { subtrees[$0] }
      switch expand.mode {
      case .tree: return [try sendSubtrees(runs, expand)]
      case .keys: return [try sendBounds(runs, expand)]
      case .entries: return try readEntries(runs, expand)
      }
    case .entries(let entries):
      guard expand.mode == .keys else {
        throw .violation("request \(expand.request) expands response \(expand.source), which has entries")
      }
      return try readKeys(of: entries, runs, expand)
    }
  }

  private mutating func release(_ request: UInt64) throws(SyncProtocolError) {
    guard let response = kept.removeValue(forKey: request) else {
      throw .violation("response \(request) is released, but not kept")
    }
    keptSubtrees -= response.subtreeCount
    keptEntries.requested -= response.entryCounts.requested
    keptEntries.found -= response.entryCounts.found
  }

  /// Checks that runs rise and do not overlap: so they name each index once.
  private static func runs(of expand: Expand) throws(SyncProtocolError) -> [Range<Int>] {
    var end: UInt32 = 0
    for run in expand.runs {
      guard run.lowerBound >= end, !run.isEmpty else {
        throw .violation("request \(expand.request) names indices out of order")
      }
      end = run.upperBound
    }
    guard !expand.runs.isEmpty else { throw .violation("request \(expand.request) names nothing") }
    return expand.runs.map { Int($0.lowerBound)..<Int($0.upperBound) }
  }

  // MARK: Responses from the tree

  private mutating func sendSubtrees(
    _ runs: [ArraySlice<MerkleTree.Subtree>], _ expand: Expand
  ) throws(SyncProtocolError) -> SyncAction {
    let requested = runs.reduce(0) { $0 + $1.count }
    guard requested <= SyncLimits.subtreesPerRequest else {
      throw SyncProtocolError(
        .limit, "\(requested) subtrees in a request; the limit is \(SyncLimits.subtreesPerRequest)")
    }
    var frontier = Frontier(request: expand.request)
    var subtrees: [MerkleTree.Subtree] = []
    var hasher = SHA256()
    for run in runs {
      let before = subtrees.count
      for subtree in run { subtrees += subtree.expandedForResponse() }
      frontier.sizes.append(UInt32(subtrees.count - before))
    }
    guard keptSubtrees + subtrees.count <= SyncLimits.keptSubtrees else {
      throw SyncProtocolError(
        .limit, "\(keptSubtrees + subtrees.count) subtrees; the limit is \(SyncLimits.keptSubtrees)")
    }
    frontier.fingerprints = subtrees.map { $0.fingerprint(salt: salt, using: &hasher) }
    frontier.counts = subtrees.map { UInt32(clamping: $0.count) }
    keptSubtrees += subtrees.count
    kept[expand.request] = .subtrees(subtrees)
    return .send(.frontier(frontier))
  }

  /// Sends the keys where subtrees begin. Such a response is not kept.
  private func sendBounds(
    _ runs: [ArraySlice<MerkleTree.Subtree>], _ expand: Expand
  ) throws(SyncProtocolError) -> SyncAction {
    let sizes = runs.map { UInt32($0.count) }
    let keys = runs.joined().prefix(SyncLimits.boundsPerRequest + 1).map {
      KeyDigest(key: $0.range.lower, digest: $0.digest)
    }
    guard keys.count <= SyncLimits.boundsPerRequest else {
      throw SyncProtocolError(.limit, "more bounds in a request than \(SyncLimits.boundsPerRequest)")
    }
    return .send(.frontier(Frontier(request: expand.request, sizes: sizes, keys: keys)))
  }

  // MARK: Responses from the content

  private mutating func readEntries(
    _ runs: [ArraySlice<MerkleTree.Subtree>], _ expand: Expand
  ) throws(SyncProtocolError) -> [SyncAction] {
    let requested = runs.reduce(0) { $1.reduce($0) { $0 + $1.count } }
    guard keptEntries.requested + requested <= SyncLimits.keptEntries else {
      throw SyncProtocolError(
        .limit, "\(keptEntries.requested + requested) entries; the limit is \(SyncLimits.keptEntries)")
    }
    entries = EntryResponse(request: expand.request, runs: runs)
    entries.hasRecordsOnly = expand.keyFormat == .records
    reading = .fingerprints
    return read(entries.ranges)
  }

  private mutating func readKeys(
    of entries: EntryResponse, _ runs: [Range<Int>], _ expand: Expand
  ) throws(SyncProtocolError) -> [SyncAction] {
    guard let last = runs.last, last.upperBound <= entries.fingerprints.count else {
      throw .violation(
        "index \(runs.last?.upperBound ?? 0) in a response with \(entries.fingerprints.count) entries")
    }
    keys = KeyResponse(request: expand.request, runs: runs.count, format: expand.keyFormat)
    for (run, indices) in runs.enumerated() { keys.request(entries.fingerprints[indices], run: run) }
    reading = .keys
    return read(entries.ranges(with: runs))
  }

  private mutating func read(_ ranges: [KeyRange]) -> [SyncAction] {
    cursor = RecordCursor(ranges, id: cursor.request.id + 1)
    return [.readRecords(cursor.request)]
  }

  /// Takes a page of records. A page for an earlier round has no effect.
  mutating func recordsRead(
    _ id: UInt64, _ records: [DigestRecord], isEnd: Bool
  ) throws(SyncProtocolError) -> [SyncAction] {
    guard id == cursor.request.id else { return [] }
    var hasher = SHA256()
    var actions: [SyncAction] = []
    switch reading {
    case .none:
      return []
    case .fingerprints:
      for record in records where !entries.hasRecordsOnly || ContentID(key: record.key) == nil {
        entries.add(record.key, Fingerprint.entry(digest: record.digest, salt: salt, using: &hasher))
      }
      guard keptEntries.found + entries.fingerprints.count <= 2 * SyncLimits.keptEntries else {
        throw SyncProtocolError(.limit, "the content grew during the comparison; compare again")
      }
    case .keys:
      for record in records {
        keys.add(record, Fingerprint.entry(digest: record.digest, salt: salt, using: &hasher))
        if keys.isFull { actions.append(.send(.frontier(keys.takeMessage(isLast: false)))) }
      }
    }
    if cursor.advance(past: records, isEnd: isEnd) { return actions + [.readRecords(cursor.request)] }
    actions.append(.send(.frontier(finishReading())))
    while case .none = reading, let next = waiting.popFirst() { actions += try answer(next) }
    return actions
  }

  private mutating func finishReading() -> Frontier {
    defer { reading = .none }
    if case .keys = reading { return keys.takeMessage(isLast: true) }
    let response = exchange(&entries, with: EntryResponse(request: 0, runs: []))
    keptEntries.requested += response.requested
    keptEntries.found += response.fingerprints.count
    kept[response.request] = .entries(response)
    return Frontier(request: response.request, fingerprints: response.fingerprints, sizes: response.sizes)
  }
}

/// The fingerprints of the entries in some subtrees, and the ranges in which to find their keys again: keys
/// are not kept, as they may be long.
private struct EntryResponse: Sendable {
  let request: UInt64
  /// Entries in the requested subtrees by the tree's counts.
  let requested: Int
  /// The number of entries found for each run of the request.
  private(set) var sizes: [UInt32]
  private(set) var fingerprints: [UInt64] = []
  /// The requested subtrees in key order: the range, the run that names it, and the index of its first entry.
  private var subtrees: [(range: KeyRange, run: Int, start: Int)] = []
  private var current = 0
  /// Whether the pieces and pages of files are left out.
  var hasRecordsOnly = false

  init(request: UInt64, runs: [ArraySlice<MerkleTree.Subtree>]) {
    self.request = request
    requested = runs.reduce(0) { $1.reduce($0) { $0 + $1.count } }
    sizes = Array(repeating: 0, count: runs.count)
    for (number, run) in runs.enumerated() {
      for subtree in run { subtrees.append((subtree.range, number, 0)) }
    }
  }

  /// The ranges to read, neighbours joined.
  var ranges: [KeyRange] { Self.joined(subtrees.map(\.range)) }

  /// Adds the next entry in key order.
  mutating func add(_ key: [UInt8], _ fingerprint: UInt64) {
    while current + 1 < subtrees.count, subtrees[current].range.ends(before: key) {
      current += 1
      subtrees[current].start = fingerprints.count
    }
    sizes[subtrees[current].run] += 1
    fingerprints.append(fingerprint)
  }

  /// The ranges to read in order to find the entries with these indices again.
  func ranges(with runs: [Range<Int>]) -> [KeyRange] {
    var ranges: [KeyRange] = []
    var run = runs.startIndex
    for (index, subtree) in subtrees.prefix(current + 1).enumerated() {
      let end = index < current ? subtrees[index + 1].start : fingerprints.count
      while run < runs.endIndex, runs[run].upperBound <= subtree.start { run += 1 }
      guard run < runs.endIndex else { break }
      if subtree.start < end, runs[run].lowerBound < end { ranges.append(subtree.range) }
    }
    return Self.joined(ranges)
  }

  private static func joined(_ ranges: [KeyRange]) -> [KeyRange] {
    var joined: [KeyRange] = []
    for range in ranges {
      if let last = joined.last, last.upper == range.lower {
        joined[joined.count - 1].upper = range.upper
      } else {
        joined.append(range)
      }
    }
    return joined
  }
}

/// Collects the keys that a request names by fingerprint, and divides them into messages.
private struct KeyResponse: Sendable {
  private let request: UInt64
  private let format: Expand.KeyFormat
  /// Fingerprint to the run of the request that names it.
  private var requested: [UInt64: Int] = [:]
  private var sizes: [UInt32]
  private var found: [KeyDigest] = []
  private var foundBytes = 0

  init(request: UInt64, runs: Int, format: Expand.KeyFormat = .full) {
    self.request = request
    self.format = format
    sizes = Array(repeating: 0, count: runs)
  }

  mutating func request(_ fingerprints: ArraySlice<UInt64>, run: Int) {
    for fingerprint in fingerprints { requested[fingerprint] = run }
  }

  mutating func add(_ record: DigestRecord, _ fingerprint: UInt64) {
    guard let run = requested.removeValue(forKey: fingerprint) else { return }
    sizes[run] += 1
    found.append(KeyDigest(key: record.key, digest: record.digest))
    foundBytes += record.key.count
  }

  var isFull: Bool { foundBytes >= SyncLimits.keyBytesPerMessage || found.count >= 4096 }

  mutating func takeMessage(isLast: Bool) -> Frontier {
    foundBytes = 0
    var frontier = Frontier(request: request, sizes: isLast ? sizes : [], keys: exchange(&found, with: []))
    frontier.packKeys(as: format)
    return frontier
  }
}
