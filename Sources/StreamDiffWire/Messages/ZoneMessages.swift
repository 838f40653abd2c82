import CStreamDiffProtos
package import NIOCore
package import StreamDiffCore

/// Drains or undrains a zone. The response has no content.
package struct DrainRequest: WireMessage {
  package var zone: ZoneName
  package var isUndrain: Bool

  package init(zone: ZoneName, isUndrain: Bool) {
    self.zone = zone
    self.isUndrain = isUndrain
  }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__drain_request__unpack) { message throws(WireError) in
      guard let zone = ZoneName(try ProtoCoding.string(message.zone, "zone")) else {
        throw WireError(.malformed, "a zone's name is \(ZoneName.rule)")
      }
      return Self(zone: zone, isUndrain: message.undrain != 0)
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__DrainRequest(), streamdiff__v1__drain_request__init) {
      message, arena in
      message.zone = arena.string(zone.description)
      message.undrain = isUndrain ? 1 : 0
    }
  }
}

package struct TransferLeadershipResponse: WireMessage {
  /// `nil` if the target was the leader already.
  package var times: TransferTimes?

  package init(times: TransferTimes?) { self.times = times }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__transfer_leadership_response__unpack) { message in
      Self(times: message.times.map { TransferTimes($0.pointee) })
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(
      into: &buffer, Streamdiff__V1__TransferLeadershipResponse(),
      streamdiff__v1__transfer_leadership_response__init
    ) { message, arena in message.times = times?.message(in: &arena) }
  }
}

extension TransferTimes {
  init(_ message: Streamdiff__V1__TransferTimes) {
    self.init()
    freeze = duration(message.freeze_us)
    align = duration(message.align_us)
    switchover = duration(message.switch_us)
  }

  func message(in arena: inout MessageArena) -> UnsafeMutablePointer<Streamdiff__V1__TransferTimes> {
    arena.message(streamdiff__v1__transfer_times__init) { message, _ in
      message.freeze_us = freeze.microseconds
      message.align_us = align.microseconds
      message.switch_us = switchover.microseconds
    }
  }
}

extension MemberWeight {
  init(_ field: UnsafeMutablePointer<Streamdiff__V1__MemberWeight>?) throws(WireError) {
    self.init()
    guard let message = field?.pointee else { return }
    zone = ZoneName(try ProtoCoding.string(message.zone, "zone"))
    value = message.has_weight != 0 ? share(message.weight_ppm) : nil
    quality = message.quality.map {
      LinkQuality(latency: duration($0.pointee.latency_us), loss: share($0.pointee.loss_ppm))
    }
    isDrained = message.drained != 0
  }

  func message(in arena: inout MessageArena) -> UnsafeMutablePointer<Streamdiff__V1__MemberWeight>? {
    guard self != MemberWeight() else { return nil }
    return arena.message(streamdiff__v1__member_weight__init) { message, arena in
      message.zone = arena.string(zone?.description ?? "")
      message.has_weight = value == nil ? 0 : 1
      message.weight_ppm = perMillion(value ?? 0)
      message.drained = isDrained ? 1 : 0
      guard let quality else { return }
      message.quality = arena.message(streamdiff__v1__link_quality__init) { message, _ in
        message.latency_us = quality.latency.microseconds
        message.loss_ppm = perMillion(quality.loss)
      }
    }
  }
}

extension WeightReport {
  init(_ message: Streamdiff__V1__WeightReport) throws(WireError) {
    self.init(
      weight: try MemberWeight(message.weight), linkLoss: share(message.link_loss_ppm),
      sinceTransfer: message.has_transferred != 0 ? duration(message.since_transfer_us) : nil,
      stores: StoreReach(
        reached: Set(Array(message.reached_stores, count: message.n_reached_stores)),
        missed: Set(Array(message.missed_stores, count: message.n_missed_stores))))
    backups = try RepositoryBackup.list(message.backups, count: message.n_backups)
    clock = KeyDeadline(unixMilliseconds: message.clock_ms)
    receiverAhead = .milliseconds(min(message.receiver_ahead_ms, KeyDeadline.latest.unixMilliseconds))
  }

  func fill(_ message: inout Streamdiff__V1__WeightReport, _ arena: inout MessageArena) {
    message.weight = weight.message(in: &arena)
    message.link_loss_ppm = perMillion(linkLoss)
    message.has_transferred = sinceTransfer == nil ? 0 : 1
    message.since_transfer_us = sinceTransfer?.microseconds ?? 0
    message.clock_ms = clock?.unixMilliseconds ?? 0
    message.receiver_ahead_ms = receiverAhead.microseconds / 1000
    message.n_reached_stores = stores.reached.count
    message.reached_stores = arena.array(copying: stores.reached.sorted())
    message.n_missed_stores = stores.missed.count
    message.missed_stores = arena.array(copying: stores.missed.sorted())
    message.n_backups = backups.count
    message.backups = arena.messages(backups, streamdiff__v1__repository_backup__init) { $1.fill(&$0, &$2) }
  }
}

private func duration(_ microseconds: UInt64) -> Duration { .microseconds(Int64(clamping: microseconds)) }
private func share(_ perMillion: UInt32) -> Double { min(1, Double(perMillion) / 1e6) }
private func perMillion(_ share: Double) -> UInt32 { UInt32((min(1, max(0, share)) * 1e6).rounded()) }
