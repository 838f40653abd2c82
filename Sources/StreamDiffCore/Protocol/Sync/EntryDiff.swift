/// Compares the entries in some neighbouring ranges and plans what differs. Where both sides have few,
/// the receiver sends fingerprints first, and then only the keys of those without a match. Where we have many and
/// the receiver few, it sends its keys at once, and our records stream past them in pages.
struct EntryDiff: Sendable {
  private enum Stage: Sendable {
    case fetchingFingerprints(Expand)
    case fetched(source: UInt64, [UInt64])
    case matching(source: UInt64)
    case fetchingKeys(Expand)
    case merging(EntryMerge)
    /// Before a page, until the planned operations are taken.
    case paused(EntryMerge)
    case done
  }

  private let ranges: [DifferingRange]
  let isStreaming: Bool
  let keyFormat: Expand.KeyFormat
  private let salt: UInt64
  private let ignoresExtraEntries: Bool
  private var stage = Stage.done
  private var cursor: RecordCursor
  /// The receiver's entries that match none of our records: fingerprint to index in its response. (Beside the
  /// stage, not in it, so that removing one copies nothing.)
  private var unmatchedIndices: [UInt64: Int] = [:]
  /// Our records without a match.
  private var unmatchedRecords: [DigestRecord] = []
  private var keys: [KeyDigest] = []
  /// The receiver's fingerprints, where records stream past keys that come without digests.
  private var peerFingerprints: Set<UInt64> = []

  /// - Parameters:
  ///   - window: with more entries than this of our own, the records stream.
  ///   - firstRead: the number of the first request for records; `lastRead` is that of the last.
  init(
    _ ranges: [DifferingRange], window: Int, salt: UInt64, ignoresExtraEntries: Bool,
    keyFormat: Expand.KeyFormat, firstRead: UInt64
  ) {
    self.keyFormat = keyFormat
    self.ranges = ranges
    self.salt = salt
    self.ignoresExtraEntries = ignoresExtraEntries
    isStreaming =
      ranges.allSatisfy { $0.peerIndices.isEmpty } || ranges.reduce(0) { $0 + $1.ownEntries } > window
    cursor = RecordCursor(ranges.map(\.keys), id: firstRead)
  }

  var isDone: Bool { if case .done = stage { true } else { false } }
  var lastRead: UInt64 { cursor.request.id }

  /// The receiver's entries in the ranges, by its tree.
  var peerEntries: Int { ranges.reduce(0) { $0 + $1.peerEntries } }

  /// The request to which it awaits a response.
  var openRequest: UInt64? {
    switch stage {
    case .fetchingFingerprints(let expand), .fetchingKeys(let expand): expand.request
    default: nil
    }
  }

  /// - Parameter descent: numbers the requests.
  mutating func start(with descent: inout TreeDescent) -> [SyncAction] {
    let filled = ranges.filter { !$0.peerIndices.isEmpty }
    guard let first = filled.first else {
      startMerging()
      return []
    }
    var expand = descent.expand(first.source, .entries, filled.map(\.peerIndices))
    expand.keyFormat = keyFormat
    stage = .fetchingFingerprints(expand)
    return [.send(.expand(expand))]
  }

  /// Reads the next page for a merge, now that the planned operations are taken.
  mutating func resume() -> [SyncAction] {
    guard case .paused(let merge) = stage else { return [] }
    stage = .merging(merge)
    return [.readRecords(cursor.request)]
  }

  private mutating func startMerging() {
    stage = .paused(EntryMerge(against: exchange(&keys, with: []), keyFormat))
  }

  // MARK: The receiver's entries

  mutating func receive(
    _ frontier: Frontier, with descent: inout TreeDescent
  ) throws(SyncProtocolError) -> [SyncAction] {
    switch stage {
    case .fetchingFingerprints(let expand): return try receiveFingerprints(frontier, expand, &descent)
    case .fetchingKeys(let expand): return try receiveKeys(frontier, expand)
    default: throw .violation("frontier \(frontier.request) was not requested")
    }
  }

  private mutating func receiveFingerprints(
    _ frontier: Frontier, _ expand: Expand, _ descent: inout TreeDescent
  ) throws(SyncProtocolError) -> [SyncAction] {
    try frontier.check(respondsTo: expand)
    let fingerprints = frontier.fingerprints
    guard fingerprints.count <= 2 * SyncLimits.keptEntries else {
      throw SyncProtocolError(
        .limit, "\(fingerprints.count) entries for a request of at most \(SyncLimits.keptEntries)")
    }
    guard !isStreaming else {
      if keyFormat != .full { peerFingerprints = Set(fingerprints) }
      return requestKeys(fingerprints.isEmpty ? [] : [0..<fingerprints.count], of: expand.request, &descent)
    }
    stage = .fetched(source: expand.request, fingerprints)
    return []
  }

  /// Whether it has the receiver's fingerprints, and waits for `match`.
  var isFetched: Bool { if case .fetched = stage { true } else { false } }
  /// Whether it reads our records to hold them against the fingerprints.
  var isMatching: Bool { if case .matching = stage { true } else { false } }
  /// Entries of both sides without a match, once that is known, and the bytes of our keys. Only keys tell which of them are the
  /// same entry.
  private(set) var unmatched = (entries: 0, keyBytes: 0)

  /// Reads our records, now that there is room for those without a match.
  mutating func match() -> [SyncAction] {
    guard case .fetched(let source, let fingerprints) = stage else { return [] }
    unmatchedIndices.reserveCapacity(fingerprints.count)
    for (index, fingerprint) in fingerprints.enumerated() { unmatchedIndices[fingerprint] = index }
    stage = .matching(source: source)
    return [.readRecords(cursor.request)]
  }

  private mutating func requestKeys(
    _ runs: [Range<Int>], of source: UInt64, _ descent: inout TreeDescent
  ) -> [SyncAction] {
    descent.release(source)
    guard !runs.isEmpty else { return keysReceived() }
    var expand = descent.expand(source, .keys, runs)
    expand.keyFormat = keyFormat
    stage = .fetchingKeys(expand)
    return [.send(.expand(expand))]
  }

  /// Takes one message of a response with keys, of which the last has sizes. The receiver leaves out an entry
  /// that changed since it sent the fingerprint.
  private mutating func receiveKeys(
    _ frontier: Frontier, _ expand: Expand
  ) throws(SyncProtocolError) -> [SyncAction] {
    guard frontier.request == expand.request else {
      throw .violation("frontier \(frontier.request) out of turn")
    }
    let limit = expand.runs.reduce(0) { $0 + $1.count }
    guard keys.count + frontier.keys.count <= limit else {
      throw .violation("more keys than were requested")
    }
    for entry in frontier.keys {
      if keyFormat == .short, keys.last?.key == entry.key {
        throw .mismatch("two pieces have the same short key")
      }
      let isNext = keys.last.map { KeyOrder.precedes($0.key, entry.key) } ?? true
      guard isNext, 1...Limits.keyBytes ~= entry.key.count, isInRange(entry.key) else {
        throw .violation("frontier \(frontier.request) names keys out of order or out of its range")
      }
      keys.append(entry)
    }
    guard !frontier.sizes.isEmpty else { return [] }
    try Frontier(request: frontier.request, sizes: frontier.sizes, keys: keys).check(respondsTo: expand)
    return keysReceived()
  }

  private func isInRange(_ key: [UInt8]) -> Bool {
    guard let first = ranges.first, let last = ranges.last else { return false }
    return KeyRange(from: first.keys.lower, to: last.keys.upper).contains(key)
      || keyFormat.names(first.keys.lower, by: key)
  }

  private mutating func keysReceived() -> [SyncAction] {
    guard !isStreaming else {
      startMerging()
      return []
    }
    var merge = EntryMerge(against: exchange(&keys, with: []), keyFormat)
    stage = .done
    unmatched = (0, 0)
    return planned(merge.plan(exchange(&unmatchedRecords, with: []), isEnd: true) { _ in false })
  }

  // MARK: Our entries

  mutating func recordsRead(
    _ records: [DigestRecord], isEnd: Bool, with descent: inout TreeDescent, using hasher: inout SHA256
  ) -> [SyncAction] {
    switch stage {
    case .matching(let source):
      for record in records {
        let fingerprint = Fingerprint.entry(digest: record.digest, salt: salt, using: &hasher)
        if unmatchedIndices.removeValue(forKey: fingerprint) == nil { unmatchedRecords.append(record) }
      }
      if cursor.advance(past: records, isEnd: isEnd) { return [.readRecords(cursor.request)] }
      // Only keys tell which of the receiver's entries our unmatched records replace.
      let needsKeys = !ignoresExtraEntries || !unmatchedRecords.isEmpty
      let indices = needsKeys ? exchange(&unmatchedIndices, with: [:]).values.sorted() : []
      unmatched = (
        unmatchedRecords.count + indices.count, unmatchedRecords.reduce(0) { $0 + $1.key.count }
      )
      return requestKeys(runs(of: indices), of: source, &descent)
    case .merging(var merge):
      let hasMore = cursor.advance(past: records, isEnd: isEnd)
      let plan = merge.plan(records, isEnd: !hasMore) { digest in
        peerFingerprints.contains(Fingerprint.entry(digest: digest, salt: salt, using: &hasher))
      }
      stage = hasMore ? .paused(merge) : .done
      return planned(plan)
    default:
      return []
    }
  }

  private func planned(_ plan: [PlannedOperation]) -> [SyncAction] { plan.isEmpty ? [] : [.plan(plan)] }

  private func runs(of indices: [Int]) -> [Range<Int>] {
    var runs: [Range<Int>] = []
    for index in indices {
      if let last = runs.last, last.upperBound == index {
        runs[runs.count - 1] = last.lowerBound..<index + 1
      } else {
        runs.append(index..<index + 1)
      }
    }
    return runs
  }
}

/// Merges our records with the peer's keys, both sorted, and plans the operations that make the peer's entries ours.
private struct EntryMerge: Sendable {
  /// Rising; those before `next` are done.
  private let keys: [KeyDigest]
  private let format: Expand.KeyFormat
  private var next = 0

  init(against keys: [KeyDigest], _ format: Expand.KeyFormat) {
    self.keys = keys
    self.format = format
  }

  /// - Parameters:
  ///   - records: ours, in key order, after those of the previous call.
  ///   - isEnd: no record of ours follows.
  ///   - peerHas: tells whether the peer has an entry with this digest, where it withheld its own.
  /// - Returns: operations in key order. Entries with equal digests need none.
  mutating func plan(_ records: [DigestRecord], isEnd: Bool, peerHas: (Digest) -> Bool) -> [PlannedOperation]
  {
    var plan: [PlannedOperation] = []
    plan.reserveCapacity(records.count)
    for record in records {
      while next < keys.count, KeyOrder.precedes(keys[next].key, record.key),
        !format.names(record.key, by: keys[next].key)
      { delete(into: &plan) }
      var expectation = Expectation.absent
      if next < keys.count, format.names(record.key, by: keys[next].key) {
        let held = keys[next].digest
        next += 1
        if format == .full ? held == record.digest : peerHas(record.digest) { continue }
        expectation = .digest(held)
      }
      plan.append(
        PlannedOperation(
          key: record.key, change: .put(valueBytes: record.valueBytes), expectation: expectation))
    }
    while isEnd, next < keys.count { delete(into: &plan) }
    return plan
  }

  private mutating func delete(into plan: inout [PlannedOperation]) {
    plan.append(
      PlannedOperation(key: keys[next].key, change: .delete, expectation: .digest(keys[next].digest)))
    next += 1
  }
}
