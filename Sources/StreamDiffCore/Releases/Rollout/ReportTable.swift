/// The reports that one member has received, or another member's copies of them. `now` never moves back.
///
/// At a limit, a new machine takes the place of its own identity's oldest silent follower, or of a single pull that is
/// `RolloutLimits.silence` old. Otherwise it is refused. A known machine can always replace its report.
package struct ReportTable: Sendable {
  package enum Outcome: Equatable, Sendable {
    /// - Parameter isNameShared: several followers take turns at this key.
    case stored(isNameShared: Bool)
    case identityIsFull
    case tableIsFull
  }

  private static let sweepInterval: Duration = .seconds(60)

  package private(set) var count: Int = 0
  package private(set) var received: Int = 0
  package private(set) var refused: Int = 0
  package private(set) var evicted: Int = 0
  /// Rises with each change that is more than a repetition.
  package private(set) var changes: Int = 0
  /// Rises with each change that a majority must have before it is acknowledged.
  private(set) var position: Int = 0
  private let limit: Int
  private let limitPerIdentity: Int
  private var lists: [ReporterIdentity: ReportList] = [:]
  private var refusalTimes: RefusalTimes = RefusalTimes()
  private var nextSweep: Duration = .zero

  package init(limit: Int = RolloutLimits.reports, limitPerIdentity: Int = RolloutLimits.reportsPerIdentity) {
    self.limit = limit
    self.limitPerIdentity = limitPerIdentity
  }

  /// - Parameter copies: the machine's reports to other members.
  package mutating func store(
    _ report: MachineReport, in keyspace: KeyspaceName, from identity: ReporterIdentity,
    after copies: [HeldReport] = [], now: Duration
  ) -> Outcome {
    var entry = ReportEntry(report, time: now, number: received + 1)
    return update(MachineKey(report, in: keyspace, from: identity), now: now) { old in
      let earlier = copies + (old.map { [$0.held(from: identity, now: now)] } ?? [])
      if let latest = earlier.min(by: { $0.age < $1.age }) {
        entry.standstill = Standstill(of: report, after: latest)
      }
      guard let old else { return entry }
      return entry.replace(old) ? entry : nil
    }
  }

  /// Adds a report that another member has received, unless the table has a newer one.
  /// - Parameter source: the process of that member.
  mutating func adopt(_ held: HeldReport, in keyspace: KeyspaceName, source: UInt64, now: Duration) {
    var entry = ReportEntry(held, source: source, number: received + 1, now: now)
    _ = update(MachineKey(held, in: keyspace), now: now) { old in
      guard let old else { return entry }
      return entry.supersede(old, now: now) ? entry : nil
    }
  }

  /// - Parameter successor: takes the machine's entry, and returns the next one, or `nil` to keep it.
  private mutating func update(
    _ machine: MachineKey, now: Duration, _ successor: (ReportEntry?) -> ReportEntry?
  )
    -> Outcome
  {
    received += 1
    if now >= nextSweep { expire(now: now) }
    // While the list is out of the dictionary, changing it makes no copy.
    var list: ReportList = lists.removeValue(forKey: machine.identity) ?? ReportList()
    defer { if list.count > 0 { lists[machine.identity] = list } }
    let key = ReportList.Key(machine)
    let old = list.entries[key]
    if old == nil {
      if list.count < limitPerIdentity, count < limit {
        count += 1
      } else if list.evict(now: now) {
        evicted += 1
      } else {
        refused += 1
        refusalTimes.add(in: machine.keyspace, now: now)
        return list.count < limitPerIdentity ? .tableIsFull : .identityIsFull
      }
    }
    guard var entry = successor(old) else { return .stored(isNameShared: false) }
    if let old, entry.repeats(old) {
      entry.position = old.position
    } else {
      advance()
      entry.position = position
      if old?.lastingPart != entry.lastingPart { changes += 1 }
    }
    list.entries[key] = entry
    return .stored(isNameShared: entry.isNameShared(now: now))
  }

  /// Gives a position to a change beside the table.
  mutating func advance() { position += 1 }

  subscript(machine: MachineKey) -> ReportEntry? { lists[machine.identity]?.entries[ReportList.Key(machine)] }

  /// Removes the machine's report if `isRemoved` holds for it.
  mutating func remove(_ machine: MachineKey, now: Duration, if isRemoved: (HeldReport) -> Bool) {
    guard let entry = self[machine], isRemoved(entry.held(from: machine.identity, now: now)) else { return }
    lists[machine.identity]?.entries[ReportList.Key(machine)] = nil
    if lists[machine.identity]?.count == 0 { lists[machine.identity] = nil }
    count -= 1
    changes += 1
  }

  /// Adds a saved report, within the limits.
  package mutating func reload(_ held: HeldReport, in keyspace: KeyspaceName, now: Duration) {
    guard count < limit, lists[held.identity]?.count ?? 0 < limitPerIdentity else { return }
    var entry = ReportEntry(held.report, time: now - held.age, number: 0)
    (entry.isReloaded, entry.hidesFollower) = (true, held.hidesFollower)
    entry.report.download = nil
    entry.standstill = held.standstill
    let key = ReportList.Key(MachineKey(held, in: keyspace))
    if lists[held.identity, default: ReportList()].entries.updateValue(entry, forKey: key) == nil {
      count += 1
    }
  }

  package mutating func forget(_ selection: ReportSelection, in keyspace: KeyspaceName, now: Duration) {
    remove { $0.keyspace == keyspace && selection.contains($1.held(from: .anonymous, now: now)) }
  }

  /// Where a machine that is still trying to report may be missing.
  /// - Parameter keyspace: `nil` for all.
  package func refusals(in keyspace: KeyspaceName?, now: Duration) -> ReportRefusals {
    refusalTimes.recent(in: keyspace, now: now)
  }

  /// - Parameter keyspace: `nil` for all.
  package mutating func reports(in keyspace: KeyspaceName?, now: Duration) -> [KeyspaceName: [HeldReport]] {
    expire(now: now)
    var found: [KeyspaceName: [HeldReport]] = [:]
    forEach(in: keyspace, now: now) { found[$0.keyspace, default: []].append($0.held) }
    return found
  }

  /// - Parameters:
  ///   - keyspace: `nil` for all.
  ///   - sources: the processes whose copies to leave out.
  func forEach(
    in keyspace: KeyspaceName?, except sources: [UInt64] = [], now: Duration,
    _ visit: ((keyspace: KeyspaceName, held: HeldReport, source: UInt64)) -> Void
  ) {
    for (identity, list) in lists {
      for (key, entry) in list.entries where !sources.contains(entry.source) {
        guard keyspace == nil || key.keyspace == keyspace, now - entry.time < entry.retention else {
          continue
        }
        visit((key.keyspace, entry.held(from: identity, now: now), entry.source))
      }
    }
  }

  private mutating func expire(now: Duration) {
    nextSweep = now + Self.sweepInterval
    remove { now - $1.time >= $1.retention }
  }

  private mutating func remove(where isRemoved: (ReportList.Key, ReportEntry) -> Bool) {
    for (identity, list) in lists where list.entries.contains(where: isRemoved) {
      let rest = list.entries.filter { !isRemoved($0, $1) }
      count -= list.count - rest.count
      lists[identity] = rest.isEmpty ? nil : ReportList(rest)
      changes += 1
    }
  }
}

/// The keyspaces in which a member has refused a report within `RolloutLimits.silence`.
package struct ReportRefusals: Hashable, Sendable {
  package var keyspaces: Set<KeyspaceName> = []
  /// Whether the member cannot name all of them. Any keyspace may then lack a machine.
  package var concernsAll: Bool = false

  package init() {}

  package func concerns(_ keyspace: KeyspaceName) -> Bool { concernsAll || keyspaces.contains(keyspace) }

  mutating func formUnion(_ other: ReportRefusals) {
    keyspaces.formUnion(other.keyspaces)
    concernsAll = concernsAll || other.concernsAll
  }
}

/// The time of the last refusal in each keyspace.
private struct RefusalTimes: Sendable {
  /// Limits the work that refused machines can cause.
  private static let sweepInterval: Duration = .seconds(1)

  private var times: [KeyspaceName: Duration] = [:]
  /// The last refusal that found no room in `times`.
  private var unlisted: Duration?
  private var nextSweep: Duration = .zero

  mutating func add(in keyspace: KeyspaceName, now: Duration) {
    if now >= nextSweep {
      times = times.filter { now - $0.value < RolloutLimits.silence }
      nextSweep = now + Self.sweepInterval
    }
    if times[keyspace] != nil || times.count < RolloutLimits.refusedKeyspaces {
      times[keyspace] = now
    } else {
      unlisted = now
    }
  }

  func recent(in keyspace: KeyspaceName?, now: Duration) -> ReportRefusals {
    var refusals = ReportRefusals()
    if let unlisted { refusals.concernsAll = now - unlisted < RolloutLimits.silence }
    for (name, time) in times where now - time < RolloutLimits.silence {
      if keyspace == nil || name == keyspace { refusals.keyspaces.insert(name) }
    }
    return refusals
  }
}

/// The reports of one identity.
private struct ReportList: Sendable {
  struct Key: Hashable {
    let keyspace: KeyspaceName
    let name: String
    let destination: String

    init(_ machine: MachineKey) {
      keyspace = machine.keyspace
      name = machine.name
      destination = machine.destination
    }
  }

  /// Limits the work that refused machines can cause.
  private static let searchInterval: Duration = .seconds(1)

  var entries: [Key: ReportEntry]
  /// What the last search has found to evict, the oldest last.
  private var candidates: [(key: Key, time: Duration, number: Int)] = []
  private var nextSearch: Duration = .zero

  init(_ entries: [Key: ReportEntry] = [:]) { self.entries = entries }

  var count: Int { entries.count }

  /// - Returns: `false` if all reports have to stay.
  mutating func evict(now: Duration) -> Bool {
    while let candidate = candidates.popLast() {
      guard entries[candidate.key]?.number == candidate.number else { continue }
      entries[candidate.key] = nil
      return true
    }
    guard now >= nextSearch else { return false }
    nextSearch = now + Self.searchInterval
    candidates = entries.compactMap { $1.isEvictable(now: now) ? ($0, $1.time, $1.number) : nil }
    candidates.sort { ($0.time, $0.number) > ($1.time, $1.number) }
    return evict(now: now)
  }
}
