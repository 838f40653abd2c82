import CStreamDiffProtos
package import NIOCore
package import StreamDiffCore

package struct CollectRequest: WireMessage {
  /// `nil` for all keyspaces.
  package var keyspace: String?
  package var scope: MemberReports.Scope

  package init(keyspace: String?, _ scope: MemberReports.Scope) {
    self.keyspace = keyspace
    self.scope = scope
  }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__collect_request__unpack) {
      message throws(WireError) in
      guard message.n_sources <= GroupMembers.maximumCount else {
        throw WireError(.malformed, "a request has at most \(GroupMembers.maximumCount) sources")
      }
      let scope = MemberReports.Scope(
        sources: Array(message.sources, count: message.n_sources), orderDigest: message.order_digest)
      return Self(
        keyspace: message.all_keyspaces != 0 ? nil : try ProtoCoding.string(message.keyspace, "keyspace"),
        scope)
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__CollectRequest(), streamdiff__v1__collect_request__init)
    {
      $0.keyspace = $1.string(keyspace ?? "")
      $0.all_keyspaces = keyspace == nil ? 1 : 0
      $0.n_sources = scope.sources.count
      $0.sources = $1.array(copying: scope.sources)
      $0.order_digest = scope.orderDigest
    }
  }
}

package struct CollectResponse: WireMessage {
  package var keyspace: String = ""
  package var reports: [HeldReport] = []
  package var isStarting: Bool = false
  package var isRefusing: Bool = false
  package var hasCopies: Bool = false
  package var orders: [MachineOrder] = []
  package var source: UInt64 = 0
  package var mirrored: Set<DirectoryID> = []

  package init() {}

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(
      bytes, amplification: HeldReport.amplification, streamdiff__v1__collect_response__unpack
    ) { message throws(WireError) in
      var response: Self = Self()
      response.keyspace = try ProtoCoding.string(message.keyspace, "keyspace")
      response.reports = try Array(message.reports, count: message.n_reports).map {
        held throws(WireError) in try HeldReport(held)
      }
      response.isStarting = message.starting != 0
      response.isRefusing = message.refusing != 0
      response.hasCopies = message.copies != 0
      response.orders = try MachineOrder.list(message.orders, count: message.n_orders)
      response.source = message.source
      for bytes in Array(message.mirrored, count: message.n_mirrored) {
        response.mirrored.insert(try ProtoCoding.randomID(bytes, "mirrored"))
      }
      return response
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(
      into: &buffer, Streamdiff__V1__CollectResponse(), streamdiff__v1__collect_response__init
    ) { message, arena in
      message.keyspace = arena.string(keyspace)
      message.n_reports = reports.count
      message.reports = arena.messages(reports, streamdiff__v1__held_report__init) { $1.fill(&$0, &$2) }
      message.starting = isStarting ? 1 : 0
      message.refusing = isRefusing ? 1 : 0
      message.copies = hasCopies ? 1 : 0
      message.n_orders = orders.count
      message.orders = arena.messages(orders, streamdiff__v1__machine_order__init) { $1.fill(&$0, &$2) }
      message.source = source
      let directories = mirrored.sorted { ($0.high, $0.low) < ($1.high, $1.low) }.map {
        arena.bytes($0.bytes)
      }
      message.n_mirrored = directories.count
      message.mirrored = arena.array(copying: directories)
    }
  }

  package static func pages(of reports: [KeyspaceName: [HeldReport]], areCopies: Bool = false)
    -> [CollectResponse]
  {
    reports.flatMap { keyspace, reports in
      reports.pages(of: RolloutLimits.batchReports).map { reports in
        var page = CollectResponse()
        page.keyspace = keyspace.description
        page.reports = reports
        page.hasCopies = areCopies
        return page
      }
    }
  }

  package static func pages(of orders: [MachineOrder]) -> [CollectResponse] {
    orders.pages(of: RolloutLimits.batchOrders).map { orders in
      var page = CollectResponse()
      page.orders = orders
      return page
    }
  }

  /// The whole answer to `Rollout.Collect`.
  package static func pages(of answer: MemberReports) -> [CollectResponse] {
    let content =
      pages(of: answer.reports) + pages(of: answer.copies, areCopies: true) + pages(of: answer.orders)
    var all = answer.refusals.marking(content.isEmpty ? [CollectResponse()] : content)
    for index in all.indices { all[index].isStarting = answer.member.isStarting }
    all[0].source = answer.source ?? 0
    all[0].mirrored = answer.mirrored
    return all
  }
}

extension MemberReports {
  /// Takes the next message of the answer to `Rollout.Collect`.
  package mutating func add(_ page: CollectResponse) throws(WireError) {
    member.isStarting = page.isStarting
    refusals.add(page)
    orders += page.orders
    mirrored.formUnion(page.mirrored)
    if page.source != 0 { source = page.source }
    guard !page.reports.isEmpty else { return }
    let keyspace = try KeyspaceName(reported: page.keyspace)
    if page.hasCopies {
      copies[keyspace, default: []] += page.reports
    } else {
      reports[keyspace, default: []] += page.reports
    }
  }
}

/// How refusals travel in the answer to `Rollout.Collect`; rollout.proto has the rule.
extension ReportRefusals {
  /// - Parameter pages: the messages with a member's reports; at least one.
  /// - Returns: the whole answer, with the named keyspaces last.
  package func marking(_ pages: [CollectResponse]) -> [CollectResponse] {
    var marked: [CollectResponse] = pages
    for index in marked.indices { marked[index].isRefusing = concernsAll }
    for keyspace in keyspaces.sorted() {
      var page = CollectResponse()
      (page.keyspace, page.isRefusing) = (keyspace.description, true)
      marked.append(page)
    }
    return marked
  }

  package mutating func add(_ page: CollectResponse) {
    guard page.isRefusing else { return }
    if page.reports.isEmpty, !page.keyspace.isEmpty, let keyspace = KeyspaceName(page.keyspace) {
      keyspaces.insert(keyspace)
    } else {
      concernsAll = true
    }
  }
}
