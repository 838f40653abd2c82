import CStreamDiffProtos
package import NIOCore
package import StreamDiffCore

/// A request of `Rollout.Share`.
package struct ShareRequest: WireMessage {
  package var batch: ReportBatch

  package init(_ batch: ReportBatch) { self.batch = batch }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    batch = try ProtoCoding.decode(
      bytes, amplification: HeldReport.amplification, streamdiff__v1__share_request__unpack
    ) {
      message throws(WireError) in
      guard message.n_reports <= RolloutLimits.batchReports else {
        throw WireError(.malformed, "a batch has at most \(RolloutLimits.batchReports) reports")
      }
      var batch = ReportBatch(
        from: try ProtoCoding.randomID(message.directory, "directory"), source: message.source)
      batch.receiver = NodeID(message.to_node)
      batch.receiverSource = message.to_source
      batch.sendTime = ProtoCoding.clock(message.sent_ms)
      // A standing of a later release promises nothing.
      batch.standing = ReportBatch.Standing.allCases.dropFirst(Int(message.standing.rawValue)).first ?? .alone
      for case let report? in Array(message.reports, count: message.n_reports) {
        let keyspace = try KeyspaceName(reported: try ProtoCoding.string(report.pointee.keyspace, "keyspace"))
        batch.reports.append(.init(try HeldReport(report.pointee.held), in: keyspace))
      }
      batch.orders = try MachineOrder.list(message.orders, count: message.n_orders)
      return batch
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__ShareRequest(), streamdiff__v1__share_request__init) {
      message, arena in
      message.directory = arena.bytes(batch.directory.bytes)
      message.source = batch.source
      message.to_node = batch.receiver.rawValue
      message.to_source = batch.receiverSource
      message.sent_ms = batch.sendTime.microseconds / 1000
      message.standing = .init(
        rawValue: UInt32(ReportBatch.Standing.allCases.firstIndex(of: batch.standing) ?? 0))
      message.n_reports = batch.reports.count
      message.reports = arena.messages(batch.reports, streamdiff__v1__share_request__report__init) {
        message, report, arena in
        message.keyspace = arena.string(report.keyspace.description)
        message.held = arena.message(streamdiff__v1__held_report__init, report.held.fill)
      }
      message.n_orders = batch.orders.count
      message.orders = arena.messages(batch.orders, streamdiff__v1__machine_order__init) { $1.fill(&$0, &$2) }
    }
  }
}

package struct ShareResponse: WireMessage {
  package var receipt: ReportReceipt

  package init(_ receipt: ReportReceipt) { self.receipt = receipt }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    receipt = try ProtoCoding.decode(
      bytes, amplification: HeldReport.amplification, streamdiff__v1__share_response__unpack
    ) {
      message throws(WireError) in
      var receipt = ReportReceipt(source: message.source, clock: ProtoCoding.clock(message.clock_ms))
      receipt.orders = try MachineOrder.list(message.orders, count: message.n_orders)
      return receipt
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__ShareResponse(), streamdiff__v1__share_response__init) {
      message, arena in
      message.source = receipt.source
      message.clock_ms = receipt.clock.microseconds / 1000
      message.n_orders = receipt.orders.count
      message.orders = arena.messages(receipt.orders, streamdiff__v1__machine_order__init) {
        $1.fill(&$0, &$2)
      }
    }
  }
}

extension MachineOrder {
  static func list(
    _ orders: UnsafeMutablePointer<UnsafeMutablePointer<Streamdiff__V1__MachineOrder>?>?, count: Int
  )
    throws(WireError) -> [MachineOrder]
  {
    guard count <= RolloutLimits.batchOrders else {
      throw WireError(.malformed, "a message has at most \(RolloutLimits.batchOrders) orders")
    }
    var list: [MachineOrder] = []
    for case let order? in Array(orders, count: count) {
      if let known = try MachineOrder(order.pointee) { list.append(known) }
    }
    return list
  }

  /// - Returns: `nil` for a kind of order from a later release.
  private init?(_ message: Streamdiff__V1__MachineOrder) throws(WireError) {
    let kind: Kind
    if let forget = message.forget?.pointee {
      kind = .forget(process: forget.process, sequence: forget.sequence)
    } else if let retry = message.retry?.pointee {
      kind = .retry(
        number: retry.number, content: try MachineReport.Content(retry.content), isDone: retry.done != 0)
    } else {
      return nil
    }
    var report = MachineReport(
      name: try ProtoCoding.reportText(message.name, "name", RolloutLimits.nameBytes))
    report.destination = try ProtoCoding.reportText(
      message.destination, "destination", RolloutLimits.destinationBytes)
    let machine = MachineKey(
      report, in: try KeyspaceName(reported: try ProtoCoding.string(message.keyspace, "keyspace")),
      from: try ReporterIdentity(name: message.identity, key: message.identity_key))
    self.init(kind, for: machine, id: message.id, age: ProtoCoding.age(message.age_ms))
  }

  func fill(_ message: inout Streamdiff__V1__MachineOrder, _ arena: inout MessageArena) {
    message.keyspace = arena.string(machine.keyspace.description)
    message.identity = arena.string(machine.identity.name)
    message.identity_key = arena.bytes(machine.identity.key?.bytes ?? [])
    message.name = arena.string(machine.name)
    message.destination = arena.string(machine.destination)
    message.id = id
    message.age_ms = age.microseconds / 1000
    switch kind {
    case .forget(let process, let sequence):
      message.forget = arena.message(streamdiff__v1__machine_order__forget__init) { message, _ in
        message.process = process
        message.sequence = sequence
      }
    case .retry(let number, let content, let isDone):
      message.retry = arena.message(streamdiff__v1__machine_order__retry__init) { message, arena in
        message.number = number
        message.content = content?.encoded(in: &arena)
        message.done = isDone ? 1 : 0
      }
    }
  }
}

extension KeyspaceName {
  init(reported text: String) throws(WireError) {
    guard let name = KeyspaceName(text) else {
      throw WireError(.malformed, "a report has an invalid keyspace")
    }
    self = name
  }
}

extension ProtoCoding {
  /// A member's monotonic clock. No process runs for the 35 years at which it stops, so sums of such times do not overflow.
  fileprivate static func clock(_ milliseconds: UInt64) -> Duration {
    .milliseconds(min(milliseconds, 1 << 40))
  }
}
