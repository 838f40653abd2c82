/// The reports that one member has received. Storing one takes constant time. `now` never moves back.
///
/// At a limit, a new machine takes the place of its own identity's oldest report, if that has not been repeated for
/// `RolloutLimits.silence`. Otherwise it is refused. A known machine can always replace its report.
package struct ReportTable: Sendable {
  package enum Outcome: Equatable, Sendable {
    /// - Parameter isNameShared: another follower has reported under the same key since this process last did.
    case stored(isNameShared: Bool)
    case identityIsFull
    case tableIsFull
  }

  private static let sweepInterval: Duration = .seconds(60)

  package private(set) var count: Int = 0
  package private(set) var received: Int = 0
  package private(set) var refused: Int = 0
  package private(set) var evicted: Int = 0
  private let limit: Int
  private let limitPerIdentity: Int
  private var lists: [ReporterIdentity: ReportList] = [:]
  private var lastRefusal: Duration?
  private var nextSweep: Duration = .zero

  package init(limit: Int = RolloutLimits.reports, limitPerIdentity: Int = RolloutLimits.reportsPerIdentity) {
    self.limit = limit
    self.limitPerIdentity = limitPerIdentity
  }

  package mutating func store(
    _ report: MachineReport, in keyspace: KeyspaceName, from identity: ReporterIdentity, now: Duration
  ) -> Outcome {
    received += 1
    if now >= nextSweep { expire(now: now) }
    // While the list is out of the dictionary, changing it makes no copy.
    var list: ReportList = lists.removeValue(forKey: identity) ?? ReportList()
    defer { if list.count > 0 { lists[identity] = list } }
    let key: ReportList.Key = .init(keyspace: keyspace, name: report.name, destination: report.destination)
    if !list.contains(key) {
      if list.count < limitPerIdentity, count < limit {
        count += 1
      } else if list.removeOldest(receivedBy: now - RolloutLimits.silence) {
        evicted += 1
      } else {
        refused += 1
        lastRefusal = now
        return list.count < limitPerIdentity ? .tableIsFull : .identityIsFull
      }
    }
    return .stored(isNameShared: list.store(report, as: key, now: now))
  }

  /// Whether a machine that is still trying to report may be missing.
  package func isRefusing(now: Duration) -> Bool {
    lastRefusal.map { now - $0 < RolloutLimits.silence } ?? false
  }

  /// - Parameter keyspace: `nil` for all.
  package mutating func reports(in keyspace: KeyspaceName?, now: Duration) -> [KeyspaceName: [HeldReport]] {
    expire(now: now)
    var found: [KeyspaceName: [HeldReport]] = [:]
    for (identity, list) in lists {
      for case let entry? in list.entries where keyspace == nil || entry.keyspace == keyspace {
        found[entry.keyspace, default: []].append(
          HeldReport(entry.report, from: identity, age: now - entry.time))
      }
    }
    return found
  }

  private mutating func expire(now: Duration) {
    nextSweep = now + Self.sweepInterval
    for identity in Array(lists.keys) {
      while lists[identity]?.removeOldest(receivedBy: now - RolloutLimits.retention) == true { count -= 1 }
      if lists[identity]?.count == 0 { lists[identity] = nil }
    }
  }
}

/// The reports of one identity, linked in the order of their arrival.
private struct ReportList: Sendable {
  struct Key: Hashable {
    let keyspace: KeyspaceName
    let name: String
    let destination: String
  }

  struct Entry {
    let keyspace: KeyspaceName
    let report: MachineReport
    let time: Duration
    /// The process whose report this follower has replaced.
    var replacedProcess: UInt64?
    var older: Int?
    var newer: Int?
  }

  /// The slots that are `nil` are listed in `free`.
  private(set) var entries: [Entry?] = []
  private var free: [Int] = []
  private var slots: [Key: Int] = [:]
  private var oldest: Int?
  private var newest: Int?

  var count: Int { slots.count }

  func contains(_ key: Key) -> Bool { slots[key] != nil }

  /// Ignores a report that a later one of its process has overtaken.
  /// - Returns: whether two running processes take turns at this key.
  mutating func store(_ report: MachineReport, as key: Key, now: Duration) -> Bool {
    var entry: Entry = Entry(keyspace: key.keyspace, report: report, time: now)
    var isShared: Bool = false
    if let slot = slots[key], let old = entries[slot] {
      if old.report.process == report.process {
        guard report.sequence >= old.report.sequence else { return false }
        entry.replacedProcess = old.replacedProcess
      } else {
        isShared = old.replacedProcess == report.process
        entry.replacedProcess = report.follows ? old.report.process : nil
      }
      release(slot)
    }
    let slot: Int = free.popLast() ?? entries.count
    entry.older = newest
    if slot == entries.count { entries.append(entry) } else { entries[slot] = entry }
    if let newest { entries[newest]?.newer = slot } else { oldest = slot }
    newest = slot
    slots[key] = slot
    return isShared
  }

  /// - Returns: `false` if every report arrived after `time`.
  mutating func removeOldest(receivedBy time: Duration) -> Bool {
    guard let slot = oldest, let entry = entries[slot], entry.time <= time else { return false }
    slots[Key(keyspace: entry.keyspace, name: entry.report.name, destination: entry.report.destination)] = nil
    release(slot)
    // Each identity would otherwise keep the memory of its longest list.
    if count < entries.count / 4 { compact() }
    return true
  }

  private mutating func release(_ slot: Int) {
    guard let entry = entries[slot].take() else { return }
    if let older = entry.older { entries[older]?.newer = entry.newer } else { oldest = entry.newer }
    if let newer = entry.newer { entries[newer]?.older = entry.older } else { newest = entry.older }
    free.append(slot)
  }

  private mutating func compact() {
    var list: ReportList = ReportList()
    var next: Int? = oldest
    while let entry = next.flatMap({ entries[$0] }) {
      let key: Key = Key(
        keyspace: entry.keyspace, name: entry.report.name, destination: entry.report.destination)
      _ = list.store(entry.report, as: key, now: entry.time)
      next = entry.newer
    }
    self = list
  }
}
