/// All that one member knows about a fleet: its own reports, copies of the other members' reports, and the operators' orders.
/// It decides what to send to each member, and when a report is acknowledged. It performs no I/O, and `now` never moves back.
package struct ReportLedger: Sendable {
  /// Where a change stands on its way to a majority of the voters.
  package enum Progress: Hashable, Sendable {
    case acknowledged, waiting
    /// Too many members are out of reach.
    case cutOff
  }

  /// Carries the repetitions, and retries a link that is down.
  private static let heartbeat: Duration = .seconds(1)
  /// The first ones are short, because members that start together may refuse each other's first call.
  private static let retryPauses: [Duration] = Backoff(from: .milliseconds(20), to: heartbeat).steps

  /// Identifies this process.
  package let source: UInt64
  package private(set) var own: ReportTable = ReportTable()
  package private(set) var copies: ReportCopies = ReportCopies()
  package private(set) var orders: OrderBook = OrderBook()
  private var failedCommands: FailedCommands = FailedCommands()
  /// `nil` for a single server.
  private var place: (member: GroupMember, voters: Members)?
  private var links: [NodeID: ReportLink] = [:]

  /// - Parameter source: chosen at random, and not 0.
  package init(source: UInt64) { self.source = source }

  package var isEmpty: Bool { own.count == 0 && orders.count == 0 && copies.count == 0 }
  package var peers: Set<NodeID> { Set(links.keys) }

  /// Takes the present members. The copies of a removed member become this member's own reports, and so reach the new ones.
  package mutating func configure(_ group: GroupMembers, as node: NodeID, now: Duration) {
    orders.expire(now: now)
    guard let member = group[node] else { return }
    place = (member, Members(group))
    links = links.filter { group[$0.key]?.directory == $0.value.directory }
    for other in group.members where other.node != node && links[other.node] == nil {
      links[other.node] = ReportLink(to: other.directory)
    }
    let released = copies.release(keeping: Set(group.members.map(\.directory)), now: now)
    for report in released { own.adopt(report.held, in: report.keyspace, source: 0, now: now) }
    if !released.isEmpty { updateLinks { $0.resendAll() } }
  }

  // MARK: Reports of machines

  /// - Returns: the outcome, and the position whose `progress` decides when to answer.
  package mutating func store(_ report: MachineReport, of machine: MachineKey, now: Duration) -> (
    outcome: ReportTable.Outcome, position: Int
  ) {
    var report = report
    failedCommands.take(from: &report, of: machine)
    let elsewhere = copies.reports(of: machine, now: now)
    let outcome = own.store(report, in: machine.keyspace, from: machine.identity, after: elsewhere, now: now)
    guard case .stored = outcome, let entry = own[machine] else { return (outcome, own.position) }
    let shared = ReportBatch.Report(entry.held(from: machine.identity, now: now), in: machine.keyspace)
    updateLinks { link in link.enqueue { $0.reports.append((shared, now)) } }
    guard let completion = orders.completion(by: entry.report, of: machine) else {
      return (outcome, entry.position)
    }
    add([completion], now: now)
    return (outcome, own.position)
  }

  package func progress(of position: Int) -> Progress {
    guard let place else { return .acknowledged }
    let outcome = place.voters.outcome { node in
      guard let link = links[node] else { return node == place.member.node }
      if let confirmed = link.confirmed, confirmed >= position { return true }
      return link.isDown ? false : nil
    }
    return switch outcome {
    case .won: .acknowledged
    case .undecided: .waiting
    case .lost: .cutOff
    }
  }

  /// - Parameter keyspace: `nil` for all.
  package mutating func ownReports(in keyspace: KeyspaceName?, now: Duration) -> [KeyspaceName: [HeldReport]]
  {
    own.reports(in: keyspace, now: now)
  }

  /// The number of the retry that the machine has to take, by its stored report.
  package func pendingRetry(of machine: MachineKey) -> UInt64? {
    guard orders.count > 0, let entry = own[machine] else { return nil }
    return orders.pendingRetry(for: entry.report, of: machine)
  }

  // MARK: Orders

  /// The position of the latest change.
  package var position: Int { own.position }

  /// Removes machines here, and orders the other members to remove them.
  /// - Parameters:
  ///   - machines: their newest reports.
  ///   - age: the time since the survey that has found them began. Later reports stay.
  package mutating func forget(
    _ machines: [HeldReport], in keyspace: KeyspaceName, age: Duration, id: UInt64, now: Duration
  ) {
    guard !links.isEmpty else { return }
    add(machines.map { Self.orderToForget($0, in: keyspace, age: age, id: id) }, now: now)
  }

  /// Removes the selected ones of this member's own reports, and their copies. A newer report on another member stays.
  package mutating func forgetOwn(
    _ selection: ReportSelection, in keyspace: KeyspaceName, id: UInt64, now: Duration
  ) {
    let selected = (own.reports(in: keyspace, now: now)[keyspace] ?? []).filter(selection.contains)
    own.forget(selection, in: keyspace, now: now)
    guard !links.isEmpty else { return }
    add(selected.map { Self.orderToForget($0, in: keyspace, age: $0.age, id: id) }, now: now)
  }

  private static func orderToForget(_ held: HeldReport, in keyspace: KeyspaceName, age: Duration, id: UInt64)
    -> MachineOrder
  {
    let kind = MachineOrder.Kind.forget(process: held.report.process, sequence: held.report.sequence)
    return MachineOrder(kind, for: MachineKey(held, in: keyspace), id: id, age: age)
  }

  /// Obeys the orders that are new to this member, and passes them on.
  package mutating func add(_ received: [MachineOrder], now: Duration) {
    for order in received where orders.add(order, now: now) {
      own.advance()
      updateLinks { link in link.enqueue { $0.orders.append((order, now)) } }
      guard case .forget = order.kind else { continue }
      let isForgotten = { [orders] in orders.hasForgotten($0, in: order.machine.keyspace, now: now) }
      own.remove(order.machine, now: now, if: isForgotten)
      copies.remove(order.machine, now: now, if: isForgotten)
    }
  }

  // MARK: Sending

  package func isUrgent(_ node: NodeID) -> Bool {
    links[node]?.isUrgent(position: own.position) ?? false
  }

  /// The time after which to send a batch that is not urgent; `nil` for never. A group that deploys nothing is spared the calls.
  package func pause(before node: NodeID) -> Duration? {
    guard let link = links[node] else { return nil }
    if link.isDown { return Self.retryPauses[min(link.failures, Self.retryPauses.count) - 1] }
    return isEmpty ? nil : Self.heartbeat
  }

  /// The caller answers each batch with `received` or `failed`, before it takes the next one for that member.
  /// - Returns: `nil` if `node` is no other member.
  package mutating func nextBatch(for node: NodeID, now: Duration) -> ReportBatch? {
    guard let place, let needsWholeTable = links[node]?.needsWholeTable else { return nil }
    var batch = ReportBatch(from: place.member.directory, source: source)
    batch.receiver = node
    let table = needsWholeTable ? wholeTable(now: now) : nil
    links[node]?.fill(&batch, table: table, position: own.position, now: now)
    return batch
  }

  package mutating func received(_ receipt: ReportReceipt, from node: NodeID, now: Duration) {
    links[node]?.received(receipt, now: now)
    add(receipt.orders, now: now)
  }

  package mutating func failed(toReach node: NodeID) { links[node]?.failed() }

  /// Gives up a batch whose answer will never be passed on.
  package mutating func restartLink(to node: NodeID) { links[node]?.reset() }

  private func wholeTable(now: Duration) -> ReportLink.Items {
    var items = ReportLink.Items(orders: orders.all(now: now).map { ($0, now) })
    own.forEach(in: nil, now: now) { items.reports.append((.init($0.held, in: $0.keyspace), now)) }
    return items
  }

  private mutating func updateLinks(_ change: (inout ReportLink) -> Void) {
    var index = links.startIndex
    while index != links.endIndex {
      change(&links.values[index])
      links.formIndex(after: &index)
    }
  }

  // MARK: Receiving

  /// - Returns: `nil` if the batch is for another member, or from a stranger.
  package mutating func receive(_ batch: ReportBatch, now: Duration) -> ReportReceipt? {
    guard batch.receiver == place?.member.node,
      let sender = links.first(where: { $0.value.directory == batch.directory })?.key
    else { return nil }
    links[sender]?.heard(source: batch.source, isGreeting: batch.receiverSource != source)
    var receipt = ReportReceipt(source: source, clock: now)
    guard batch.receiverSource == source else { return receipt }
    take(batch, delay: max(now - batch.sendTime, .zero), now: now)
    // A sender that has missed the end of a retry must not deliver it again.
    receipt.orders = batch.reports.compactMap {
      $0.held.report.failure == nil ? nil : orders.retry(of: MachineKey($0.held, in: $0.keyspace), now: now)
    }
    return receipt
  }

  private mutating func take(_ batch: ReportBatch, delay: Duration, now: Duration) {
    add(Self.aged(batch.orders, by: delay), now: now)
    var reports = batch.reports
    for index in reports.indices { reports[index].held.age += delay }
    reports.removeAll { orders.hasForgotten($0.held, in: $0.keyspace, now: now) }
    copies.add(reports, of: batch, now: now)
  }

  private static func aged(_ orders: [MachineOrder], by delay: Duration) -> [MachineOrder] {
    orders.map { MachineOrder($0.kind, for: $0.machine, id: $0.id, age: $0.age + delay) }
  }

  // MARK: Saved state

  /// Adds reports that this member saved `age` ago.
  package mutating func reload(
    _ reports: [HeldReport], in keyspace: KeyspaceName, age: Duration, now: Duration
  ) {
    for held in reports { own.reload(held, in: keyspace, now: now - age) }
  }

  /// Adds copies that this member saved `age` ago.
  package mutating func reload(_ batch: ReportBatch, age: Duration, now: Duration) {
    var batch = batch
    for index in batch.reports.indices { batch.reports[index].held.isReloaded = true }
    take(batch, delay: age, now: now)
  }

  /// Adds orders that this member saved `age` ago. Call it last.
  package mutating func reload(_ orders: [MachineOrder], age: Duration, now: Duration) {
    add(Self.aged(orders, by: age), now: now)
  }

  // MARK: Surveys

  /// Expects an answer from each member that it has reached, so that the others need not send their copies of its reports.
  package var scope: MemberReports.Scope {
    .init(sources: [source] + links.values.compactMap { $0.peer?.source }, orderDigest: orders.digest)
  }

  /// - Parameter keyspace: `nil` for all.
  package mutating func answer(
    as member: RolloutStatus.Member, about keyspace: KeyspaceName?, _ scope: MemberReports.Scope,
    now: Duration
  ) -> MemberReports {
    var answer = MemberReports(member)
    answer.reports = own.reports(in: keyspace, now: now)
    if let keyspace, var reports = answer.reports.removeValue(forKey: keyspace) {
      failedCommands.add(to: &reports, in: keyspace)
      answer.reports[keyspace] = reports
    }
    answer.refusals = own.refusals(in: keyspace, now: now)
    answer.source = source
    answer.mirrored = copies.mirrored
    copies.add(to: &answer, in: keyspace, except: scope.sources, now: now)
    if scope.orderDigest != orders.digest { answer.orders = orders.all(now: now) }
    return answer
  }

  /// Learns the orders in `answers`, and removes forgotten machines from them.
  /// - Parameter start: when the survey began. Ages that were measured since then count from it, and so err on the old side.
  package mutating func reconcile(_ answers: inout [MemberReports], start: Duration, now: Duration) {
    for answer in answers { add(Self.aged(answer.orders, by: now - start), now: now) }
    guard orders.count > 0 else { return }
    func remembered(_ lists: [KeyspaceName: [HeldReport]]) -> [KeyspaceName: [HeldReport]] {
      var kept: [KeyspaceName: [HeldReport]] = [:]
      for (keyspace, list) in lists {
        let rest = list.filter { !orders.hasForgotten($0, in: keyspace, now: start) }
        if !rest.isEmpty { kept[keyspace] = rest }
      }
      return kept
    }
    for index in answers.indices {
      answers[index].reports = remembered(answers[index].reports)
      answers[index].copies = remembered(answers[index].copies)
    }
  }
}
