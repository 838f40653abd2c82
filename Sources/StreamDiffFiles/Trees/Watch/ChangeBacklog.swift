/// The changes of a directory tree that no scan has seen yet, and the time at which they have settled.
package struct ChangeBacklog: Sendable {
  package enum Event: CaseIterable, Sendable {
    case written
    /// A writer has closed the file.
    case closed
    /// The mode, the owner, a time or an extended attribute has changed.
    case touched
    case created
    case removed
    /// Something was moved to this name, or away from it.
    case renamed
  }

  private struct Change {
    /// Whether the last scan cannot have seen the name, so that its removal loses nothing.
    let isNew: Bool
    var isRemoved = false
    /// Whether the name may lead to another inode now.
    var isReplaced = false
  }

  /// Changes have settled after this long a pause.
  package static let quietTime = Duration.milliseconds(50)
  /// The longest wait for a pause, or for a writer to close its file.
  package static let longestDelay = Duration.seconds(1)
  /// So many removals may be the beginning of an `rm -r`, which the deletion guard should see as a whole.
  package static let manyRemovals = 16
  package static let quietTimeAfterRemovals = Duration.seconds(1)
  package static let longestDelayForRemovals = Duration.seconds(30)
  /// Bounds the memory. A full scan takes the place of more names.
  package static let maximumNames = 100_000

  private var changes: [[UInt8]: Change] = [:]
  private var unclosed: Set<[UInt8]> = []
  private var removals = 0
  private var times: (first: Duration, last: Duration)?
  private var lastRemoval = Duration.zero
  /// Whether events were dropped, by the kernel or because of `maximumNames`.
  package private(set) var hasOverflowed = false
  package private(set) var needsFullScan = false

  package init() {}

  package var isEmpty: Bool { times == nil }

  /// The changed paths, without a directory's "/". The value tells whether everything below the path may have changed too.
  package var names: [[UInt8]: Bool] { changes.mapValues(\.isReplaced) }

  /// When to scan; `nil` if nothing has changed.
  package var dueTime: Duration? {
    guard let (first, last) = times else { return nil }
    let latest = first + Self.longestDelay
    let settled = unclosed.isEmpty ? min(last + Self.quietTime, latest) : latest
    return max(settled, endOfRemovals ?? settled)
  }

  /// When a series of removals counts as over; `nil` if there is none.
  package var endOfRemovals: Duration? {
    guard let first = times?.first, removals >= Self.manyRemovals || hasOverflowed else { return nil }
    return min(lastRemoval + Self.quietTimeAfterRemovals, first + Self.longestDelayForRemovals)
  }

  package mutating func note(_ event: Event, of name: [UInt8], now: Duration) {
    noteTime(now)
    guard !hasOverflowed else {
      if event == .removed { lastRemoval = now }
      return
    }
    var change = changes[name] ?? Change(isNew: event == .created)
    switch event {
    case .written: unclosed.insert(name)
    case .closed: unclosed.remove(name)
    case .touched: break
    case .created, .removed, .renamed:
      unclosed.remove(name)
      let isRemoved = event == .removed && !change.isNew
      removals += (isRemoved ? 1 : 0) - (change.isRemoved ? 1 : 0)
      if isRemoved { lastRemoval = now }
      change.isRemoved = isRemoved
      change.isReplaced = true
    }
    changes[name] = change
    if changes.count > Self.maximumNames { overflow(now: now) }
  }

  /// Notes that events were dropped. They may have been removals.
  package mutating func overflow(now: Duration) {
    requestFullScan(now: now)
    (changes, unclosed, removals) = ([:], [], 0)
    hasOverflowed = true
    lastRemoval = now
  }

  package mutating func requestFullScan(now: Duration) {
    noteTime(now)
    needsFullScan = true
  }

  /// Takes back the changes of a scan that has failed.
  package mutating func restore(_ earlier: ChangeBacklog, now: Duration) {
    for (name, change) in earlier.changes {
      note(change.isReplaced ? .renamed : .touched, of: name, now: now)
    }
    if earlier.needsFullScan { requestFullScan(now: now) }
  }

  private mutating func noteTime(_ now: Duration) { times = (times?.first ?? now, now) }
}

/// How often a watched tree is scanned in full, to find the changes that inotify does not report.
package enum RescanPace: Sendable {
  /// For writes through a memory mapping or through a hard link outside the tree.
  case audit
  /// For a tree without watches, or one that other machines can change.
  case poll
  /// For a single file, which is often a mapped database and is read in full each time.
  case file
  /// For the targets of links that a push follows. Only these are looked at.
  case links

  /// - Parameter cost: the duration of the last full scan.
  package func interval(after cost: Duration) -> Duration {
    switch self {
    case .audit: max(.seconds(300), cost * 500)
    case .poll: max(.seconds(2), cost * 20)
    case .file: max(.seconds(2), cost * 200)
    case .links: max(.seconds(1), cost * 20)
    }
  }
}
