import NIOCore
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffTransport
import StreamDiffWire

/// `streamdiff.v1.Zones`: records which zones are drained. Each member's `ZoneMonitor` acts on the record.
struct ZoneService: Sendable {
  let replica: Replica
  /// `nil` for a single server.
  let zones: ZoneMonitor?

  var router: RPCRouter { RPCRouter(["/streamdiff.v1.Zones/Drain": .unary(drain)]) }

  @Sendable private func drain(_ call: UnaryCall) {
    call.acknowledgeLater { try await commit(DrainRequest(decoding: call.request)) }
  }

  private func commit(_ request: DrainRequest) async throws {
    guard let zones else {
      throw MemberRefusal(.unsafe, "a single server has no other zone to move to: add members first")
    }
    try await replica.waitForLeader()
    try await replica.waitUntilCurrent()
    let record = replica.store.controls[DrainedZones.key]
    guard var drained = DrainedZones(record: record) else {
      throw MemberRefusal(.unsafe, "a newer release has drained zones: upgrade this member")
    }
    let table = zones.table(of: replica)
    if request.isUndrain {
      guard drained.zones.remove(request.zone) != nil else {
        return try table.checkExistence(of: request.zone)
      }
    } else {
      guard drained.zones.insert(request.zone).inserted else { return }
      try table.checkDrain(of: request.zone)
    }
    let update = ControlUpdate(key: DrainedZones.key, expected: record, value: drained.record)
    if case .refused(let refusal) = try await replica.propose(.control(update)).outcome {
      throw MemberRefusal(refusal == .controlChanged ? .unavailable : .unsafe, "\(refusal)")
    }
  }
}
