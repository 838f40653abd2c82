/// Reports and orders on their way to another member. rollout.proto describes the fields, as `ShareRequest`.
package struct ReportBatch: Hashable, Sendable {
  /// In the order of rollout.proto.
  package enum Standing: CaseIterable, Sendable {
    case partial, whole
    /// The sender's table does not count towards a majority. Saved copies have it until that table has arrived whole.
    case alone
  }

  package struct Report: Hashable, Sendable {
    package let keyspace: KeyspaceName
    package var held: HeldReport

    package init(_ held: HeldReport, in keyspace: KeyspaceName) {
      self.held = held
      self.keyspace = keyspace
    }
  }

  package var directory: DirectoryID
  package var source: UInt64
  package var receiver: NodeID = NodeID(0)
  /// 0 in a greeting, which only asks for the receiver's process and clock.
  package var receiverSource: UInt64 = 0
  /// By the receiver's clock.
  package var sendTime: Duration = .zero
  package var standing: Standing = .partial
  package var reports: [Report] = []
  package var orders: [MachineOrder] = []

  package init(from directory: DirectoryID, source: UInt64) {
    self.directory = directory
    self.source = source
  }
}

/// The answer to a `ReportBatch`.
package struct ReportReceipt: Hashable, Sendable {
  package var source: UInt64
  package var clock: Duration
  package var orders: [MachineOrder] = []

  package init(source: UInt64, clock: Duration) {
    self.source = source
    self.clock = clock
  }
}

/// What one member still has to send to another, and what that one has. At most one batch is in flight.
///
/// A round sends all that was queued when it began, in as many batches as that takes. After a failure, or to a new process, it
/// sends the whole table.
struct ReportLink: Sendable {
  /// Reports and orders, each with the time at which its age was measured.
  struct Items: Sendable {
    var reports: [(report: ReportBatch.Report, time: Duration)] = []
    var orders: [(order: MachineOrder, time: Duration)] = []

    var count: Int { reports.count + orders.count }
  }

  private struct Round {
    var items: Items
    let position: Int
  }

  /// How far the estimate of the other member's clock may fall with each answer, since clocks drift.
  private static let drift: Duration = .milliseconds(1)

  let directory: DirectoryID
  /// The other member's process, and a lower bound for the lead of its clock.
  private(set) var peer: (source: UInt64, lead: Duration)?
  /// The position up to which the other member has had all changes.
  private(set) var confirmed: Int?
  /// The calls that have failed since the other member last answered or greeted.
  private(set) var failures: Int = 0
  /// `nil` while the next round has to send the whole table.
  private var queue: Items?
  private var round: Round?
  private var isPrompted: Bool = false

  init(to directory: DirectoryID) { self.directory = directory }

  var isDown: Bool { failures > 0 }
  var needsWholeTable: Bool { peer != nil && round == nil && queue == nil }

  /// Whether the next batch must leave at once. Repetitions wait for the next heartbeat.
  func isUrgent(position: Int) -> Bool {
    !isDown && (isPrompted || queue == nil || round != nil || confirmed != position)
  }

  mutating func enqueue(_ add: (inout Items) -> Void) {
    guard var items = queue.take() else { return }
    add(&items)
    if items.count <= RolloutLimits.queuedItems { queue = items }
  }

  mutating func resendAll() { queue = nil }

  /// Adds the next items to `batch`.
  /// - Parameter table: all items, if `needsWholeTable`.
  mutating func fill(_ batch: inout ReportBatch, table: Items?, position: Int, now: Duration) {
    isPrompted = false
    guard let peer else { return }
    batch.receiverSource = peer.source
    batch.sendTime = max(now + peer.lead, .zero)
    if round == nil {
      round = Round(items: table ?? queue ?? Items(), position: position)
      queue = Items()
    }
    guard var current = round.take() else { return }
    while batch.reports.count < RolloutLimits.batchReports, var item = current.items.reports.popLast() {
      item.report.held.age += now - item.time
      batch.reports.append(item.report)
    }
    // Reports of equal age keep the order of their arrival.
    batch.reports.reverse()
    while batch.orders.count < RolloutLimits.batchOrders, var item = current.items.orders.popLast() {
      item.order.age += now - item.time
      batch.orders.append(item.order)
    }
    batch.standing = current.items.count > 0 ? .partial : .whole
    round = current
  }

  mutating func received(_ receipt: ReportReceipt, now: Duration) {
    failures = 0
    let lead = receipt.clock - now
    guard let known = peer, known.source == receipt.source else {
      // That process has ignored the batch.
      reset()
      peer = (receipt.source, lead)
      return
    }
    peer = (known.source, max(lead, known.lead - Self.drift))
    guard let ended = round, ended.items.count == 0 else { return }
    confirmed = ended.position
    round = nil
  }

  mutating func failed() {
    reset()
    failures += 1
  }

  /// The other member has sent a batch. If it has restarted, it needs the whole table.
  mutating func heard(source: UInt64, isGreeting: Bool) {
    guard isGreeting, peer?.source != source else { return }
    failures = 0
    isPrompted = true
  }

  mutating func reset() {
    peer = nil
    queue = nil
    round = nil
  }
}
