/// Identifies a machine among all reports.
///
/// Clients without certificates share one identity, and clones count as one machine.
package struct MachineKey: Hashable, Sendable {
  package let keyspace: KeyspaceName
  package let identity: ReporterIdentity
  package let name: String
  package let destination: String

  package init(_ report: MachineReport, in keyspace: KeyspaceName, from identity: ReporterIdentity) {
    self.keyspace = keyspace
    self.identity = identity
    name = report.name
    destination = report.destination
  }

  package init(_ held: HeldReport, in keyspace: KeyspaceName) {
    self.init(held.report, in: keyspace, from: held.identity)
  }
}

/// What an operator has decided about one machine. rollout.proto describes the fields.
package struct MachineOrder: Hashable, Sendable {
  package enum Kind: Hashable, Sendable {
    case forget(process: UInt64, sequence: UInt64)
    case retry(number: UInt64, content: MachineReport.Content?, isDone: Bool)
  }

  package let machine: MachineKey
  package let id: UInt64
  package var kind: Kind
  package var age: Duration

  package init(_ kind: Kind, for machine: MachineKey, id: UInt64, age: Duration = .zero) {
    self.kind = kind
    self.machine = machine
    self.id = id
    self.age = age
  }

  /// Whether the order only records that a retry is over.
  package var isDone: Bool { progress?.isDone == true }

  /// `nil` unless the order is a retry.
  fileprivate var progress: (number: UInt64, isDone: Bool)? {
    guard case .retry(let number, _, let isDone) = kind else { return nil }
    return (number, isDone)
  }

  fileprivate var digest: UInt64 { isDone ? id &* 3 &+ 1 : id }

  /// Whether this order replaces another one of its kind for the same machine.
  fileprivate func supersedes(_ other: MachineOrder) -> Bool {
    guard let own = progress, let former = other.progress else { return id != other.id && age < other.age }
    if own.number != former.number { return own.number > former.number }
    return own.isDone == former.isDone ? id > other.id : own.isDone
  }
}

/// The latest order of each kind for each machine. Members that exchange their orders reach the same book, in any sequence.
package struct OrderBook: Sendable {
  /// An order whose age is zero at `time`.
  private struct Entry {
    var order: MachineOrder
    let time: Duration

    func aged(to now: Duration) -> MachineOrder {
      var aged = order
      aged.age = now - time
      return aged
    }
  }

  private static let sweepInterval: Duration = .seconds(60)

  /// Members whose digests are equal need not exchange their orders.
  package private(set) var digest: UInt64 = 0
  package private(set) var changes: Int = 0
  private let limit: Int
  private var forgets: [MachineKey: Entry] = [:]
  private var retries: [MachineKey: Entry] = [:]
  private var nextSweep: Duration = .zero

  package init(limit: Int = RolloutLimits.orders) { self.limit = limit }

  package var count: Int { forgets.count + retries.count }

  package func all(now: Duration) -> [MachineOrder] {
    [forgets, retries].flatMap { $0.values.map { $0.aged(to: now) } }
  }

  /// - Returns: whether the order is new to this book.
  package mutating func add(_ order: MachineOrder, now: Duration) -> Bool {
    let isRetry = order.progress != nil
    let old = isRetry ? retries[order.machine] : forgets[order.machine]
    guard order.age < RolloutLimits.retention else { return false }
    if let old, !order.supersedes(old.aged(to: now)) { return false }
    let entry = Entry(order: order, time: now - order.age)
    if isRetry { retries[order.machine] = entry } else { forgets[order.machine] = entry }
    digest &+= order.digest &- (old?.order.digest ?? 0)
    changes += 1
    if max(forgets.count, retries.count) > limit { nextSweep = now }
    expire(now: now)
    return true
  }

  /// Drops the orders that have outlived all reports which they concern, and beyond the limit the oldest tenth.
  mutating func expire(now: Duration) {
    guard now >= nextSweep else { return }
    nextSweep = now + Self.sweepInterval
    func kept(_ entries: [MachineKey: Entry]) -> [MachineKey: Entry] {
      let recent = entries.filter { now - $0.value.time < RolloutLimits.retention }
      guard recent.count > limit else { return recent }
      let newest = recent.sorted { $0.value.time > $1.value.time }.prefix(limit - limit / 10)
      return Dictionary(uniqueKeysWithValues: newest.map { ($0.key, $0.value) })
    }
    forgets = kept(forgets)
    retries = kept(retries)
    digest = [forgets, retries].flatMap(\.values).reduce(0) { $0 &+ $1.order.digest }
  }

  // MARK: Forgotten machines

  /// Whether the report is from before its machine was forgotten.
  package func hasForgotten(_ held: HeldReport, in keyspace: KeyspaceName, now: Duration) -> Bool {
    guard !forgets.isEmpty, let entry = forgets[MachineKey(held, in: keyspace)],
      case .forget(let process, let sequence) = entry.order.kind
    else { return false }
    // The sequence also holds for a member whose clock was set back while it was down.
    let wasSeen = held.report.isOrdered && held.report.process == process && held.report.sequence <= sequence
    return wasSeen || now - held.age <= entry.time
  }

  // MARK: Retries

  func retry(of machine: MachineKey, now: Duration) -> MachineOrder? {
    retries.isEmpty ? nil : retries[machine]?.aged(to: now)
  }

  /// The order that makes a failed machine try again.
  /// - Returns: `nil` if the command with this `id` has already given it.
  package func nextRetry(for held: HeldReport, in keyspace: KeyspaceName, id: UInt64) -> MachineOrder? {
    let machine = MachineKey(held, in: keyspace)
    let last = retries[machine]?.order
    guard last?.id != id else { return nil }
    // The machine chooses the number in its report.
    let number = min(max(last?.progress?.number ?? 0, held.report.retry), .max - 1) + 1
    let kind = MachineOrder.Kind.retry(number: number, content: held.report.failure?.content, isDone: false)
    return MachineOrder(kind, for: machine, id: id)
  }

  /// The number of the retry that the sender of `report` has to take.
  package func pendingRetry(for report: MachineReport, of machine: MachineKey) -> UInt64? {
    guard let progress = retry(concerning: report, of: machine)?.order.progress else { return nil }
    return progress.isDone ? nil : progress.number
  }

  /// Whether the report's failure is from before a retry. A survey may see the end of a retry before the report that ended it.
  package func awaitsRetry(_ held: HeldReport, in keyspace: KeyspaceName, now: Duration) -> Bool {
    guard held.report.failure != nil,
      let entry = retry(concerning: held.report, of: MachineKey(held, in: keyspace))
    else { return false }
    return !entry.order.isDone || now - held.age < entry.time
  }

  /// The order that ends a retry, if `report` shows that the machine has taken it or no longer needs it.
  func completion(by report: MachineReport, of machine: MachineKey) -> MachineOrder? {
    guard !retries.isEmpty, let order = retries[machine]?.order,
      case .retry(let number, let content, isDone: false) = order.kind
    else { return nil }
    let hasOtherResult =
      !report.isStarting && !report.hasEnded && !report.hasStopped && !report.fails(at: content)
    guard report.retry >= number || hasOtherResult else { return nil }
    return MachineOrder(.retry(number: number, content: content, isDone: true), for: machine, id: order.id)
  }

  private func retry(concerning report: MachineReport, of machine: MachineKey) -> Entry? {
    guard report.takesRetries, !retries.isEmpty, let entry = retries[machine],
      case .retry(let number, let content, _) = entry.order.kind
    else { return nil }
    return report.retry < number && report.fails(at: content) ? entry : nil
  }
}

extension MachineReport {
  fileprivate func fails(at content: Content?) -> Bool { failure != nil && failure?.content == content }
}
