import CStreamDiffProtos
package import NIOCore
package import StreamDiffCore

/// A request of `Rollout.Status`.
package struct RolloutRequest: WireMessage {
  package var keyspace: String
  package var query: RolloutQuery

  package init(keyspace: String, _ query: RolloutQuery) {
    self.keyspace = keyspace
    self.query = query
  }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__rollout_request__unpack) {
      message throws(WireError) in
      var query: RolloutQuery = RolloutQuery()
      if message.has_channel != 0 { query.channel = try ProtoCoding.string(message.channel, "channel") }
      query.limit = Int(message.limit)
      query.listsAll = message.all != 0
      query.afterRevision = message.after_revision > 0 ? message.after_revision : nil
      query.holdTime = .milliseconds(message.hold_ms)
      query.awaited = try MachineReport.Content(message.awaited)
      return Self(keyspace: try ProtoCoding.string(message.keyspace, "keyspace"), query)
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__RolloutRequest(), streamdiff__v1__rollout_request__init)
    {
      $0.keyspace = $1.string(keyspace)
      $0.has_channel = query.channel == nil ? 0 : 1
      $0.channel = $1.string(query.channel ?? "")
      $0.limit = UInt32(clamping: query.limit)
      $0.after_revision = query.afterRevision ?? 0
      $0.hold_ms = UInt32(clamping: query.holdTime.microseconds / 1000)
      $0.all = query.listsAll ? 1 : 0
      $0.awaited = query.awaited?.encoded(in: &$1)
    }
  }
}

/// One message of the answer to `Rollout.Status`.
package struct RolloutResponse: WireMessage {
  /// Without its machines.
  package private(set) var summary: RolloutStatus?
  package private(set) var machines: [RolloutStatus.Machine] = []

  package init(summaryOf status: RolloutStatus) {
    summary = status
    summary?.machines = []
  }

  package init(_ machines: [RolloutStatus.Machine]) { self.machines = machines }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(
      bytes, amplification: HeldReport.amplification, streamdiff__v1__rollout_response__unpack
    ) { message throws(WireError) in
      var response: Self = Self(
        try Array(message.machines, count: message.n_machines).map {
          machine throws(WireError) in try RolloutStatus.Machine(machine!.pointee)
        })
      if let summary = message.summary?.pointee { response.summary = try RolloutStatus(summary) }
      return response
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(
      into: &buffer, Streamdiff__V1__RolloutResponse(), streamdiff__v1__rollout_response__init
    ) { message, arena in
      if let summary { message.summary = arena.message(streamdiff__v1__rollout_summary__init, summary.fill) }
      message.n_machines = machines.count
      message.machines = arena.messages(machines, streamdiff__v1__rollout_machine__init) { $1.fill(&$0, &$2) }
    }
  }
}

extension RolloutStatus {
  fileprivate init(_ message: Streamdiff__V1__RolloutSummary) throws(WireError) {
    self.init()
    for case let group? in Array(message.groups, count: message.n_groups) {
      let position: Position = Position(
        channel: try ProtoCoding.string(group.pointee.channel, "channel"), target: group.pointee.target,
        version: group.pointee.version, isOtherContent: group.pointee.other_content != 0)
      groups.append(Group(position, Counts(group.pointee.counts), ended: Int(group.pointee.ended)))
    }
    for case let listed? in Array(message.members, count: message.n_members) {
      var member: Member = Member(
        node: listed.pointee.node_id, address: try ProtoCoding.string(listed.pointee.address, "address"))
      let error: String = try ProtoCoding.string(listed.pointee.error, "error")
      member.error = error.isEmpty ? nil : error
      member.isStarting = listed.pointee.starting != 0
      member.isRefusing = listed.pointee.refusing != 0
      member.isCovered = listed.pointee.covered != 0
      member.reports = Int(listed.pointee.reports)
      members.append(member)
    }
    for pointer in Array(message.warnings, count: message.n_warnings) {
      if let warning = try FleetWarning(pointer) { fleetWarnings.append(warning) }
    }
    for pointer in Array(message.batches, count: message.n_batches) {
      if let progress = try BatchProgress(pointer) { batches.append(progress) }
    }
    unhealthy = Int(message.unhealthy)
    for name in Array(message.paced_channels, count: message.n_paced_channels) {
      pacedChannels.append(try ProtoCoding.string(name, "paced_channels"))
    }
    counts = Counts(message.counts)
    awaitedRunning = Int(message.awaited_running)
    awaitedFailed = Int(message.awaited_failed)
    hasStaleVersions = message.stale_versions != 0
    revision = message.revision > 0 ? message.revision : nil
    heldTime = .milliseconds(message.held_ms)
    ended = Int(message.ended)
    sharedNames = Int(message.shared_names)
    expiringCertificates = Int(message.expiring_certificates)
    versionWithoutChannel = message.version_without_channel > 0 ? message.version_without_channel : nil
  }

  fileprivate func fill(_ message: inout Streamdiff__V1__RolloutSummary, _ arena: inout MessageArena) {
    message.n_groups = groups.count
    message.groups = arena.messages(groups, streamdiff__v1__rollout_group__init) { message, group, arena in
      message.channel = arena.string(group.position.channel)
      message.target = group.position.target
      message.version = group.position.version
      message.other_content = group.position.isOtherContent ? 1 : 0
      message.counts = group.counts.encoded(in: &arena)
      message.ended = UInt32(clamping: group.ended)
    }
    message.n_members = members.count
    message.members = arena.messages(members, streamdiff__v1__rollout_member__init) {
      message, member, arena in
      message.node_id = member.node
      message.address = arena.string(member.address)
      message.error = arena.string(member.error ?? "")
      message.starting = member.isStarting ? 1 : 0
      message.refusing = member.isRefusing ? 1 : 0
      message.covered = member.isCovered ? 1 : 0
      message.reports = UInt32(clamping: member.reports)
    }
    message.counts = counts.encoded(in: &arena)
    message.n_warnings = fleetWarnings.count
    message.warnings = arena.messages(fleetWarnings, streamdiff__v1__fleet_warning__init) {
      $1.fill(&$0, &$2)
    }
    message.n_batches = batches.count
    message.batches = arena.messages(batches, streamdiff__v1__batch_progress__init) { $1.fill(&$0, &$2) }
    message.unhealthy = UInt32(clamping: unhealthy)
    message.n_paced_channels = pacedChannels.count
    message.paced_channels = arena.strings(pacedChannels)
    message.awaited_running = UInt32(clamping: awaitedRunning)
    message.awaited_failed = UInt32(clamping: awaitedFailed)
    message.stale_versions = hasStaleVersions ? 1 : 0
    message.revision = revision ?? 0
    message.held_ms = UInt32(clamping: heldTime.microseconds / 1000)
    message.ended = UInt32(clamping: ended)
    message.shared_names = UInt32(clamping: sharedNames)
    message.expiring_certificates = UInt32(clamping: expiringCertificates)
    message.version_without_channel = versionWithoutChannel ?? 0
  }
}

extension RolloutStatus.Counts {
  fileprivate init(_ pointer: UnsafeMutablePointer<Streamdiff__V1__RolloutCounts>?) {
    self.init()
    guard let message = pointer?.pointee else { return }
    self[.current] = Int(message.current)
    self[.behind] = Int(message.behind)
    self[.failed] = Int(message.failed)
    self[.silent] = Int(message.silent)
    self[.unversioned] = Int(message.unversioned)
    held = Int(message.held)
  }

  fileprivate func encoded(in arena: inout MessageArena) -> UnsafeMutablePointer<
    Streamdiff__V1__RolloutCounts
  > {
    arena.message(streamdiff__v1__rollout_counts__init) { message, _ in
      message.current = UInt32(clamping: self[.current])
      message.behind = UInt32(clamping: self[.behind])
      message.failed = UInt32(clamping: self[.failed])
      message.silent = UInt32(clamping: self[.silent])
      message.unversioned = UInt32(clamping: self[.unversioned])
      message.held = UInt32(clamping: held)
    }
  }
}

extension RolloutStatus.Machine {
  /// By their numbers in rollout.proto.
  private static let states: [RolloutStatus.State] = [.current, .behind, .failed, .silent, .unversioned]

  fileprivate init(_ message: Streamdiff__V1__RolloutMachine) throws(WireError) {
    let held: HeldReport = try HeldReport(message.held)
    let position: RolloutStatus.Position = .init(
      channel: held.report.channel, target: message.target, version: held.report.running?.version ?? 0,
      isOtherContent: message.other_content != 0)
    self.init(held, Self.states.dropFirst(Int(message.state.rawValue)).first ?? .behind, position)
    standstill = .milliseconds(message.standstill_ms)
  }

  fileprivate func fill(_ message: inout Streamdiff__V1__RolloutMachine, _ arena: inout MessageArena) {
    message.held = arena.message(streamdiff__v1__held_report__init, held.fill)
    message.state = .init(rawValue: UInt32(Self.states.firstIndex(of: state) ?? 0))
    message.target = position.target
    message.standstill_ms = ProtoCoding.milliseconds(standstill)
    message.other_content = position.isOtherContent ? 1 : 0
  }
}
