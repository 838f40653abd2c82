import CStreamDiffProtos
package import NIOCore
package import StreamDiffCore

/// A request of `Rollout.Report`.
package struct ReportRequest: WireMessage {
  package var keyspace: String
  package var report: MachineReport

  package init(keyspace: String, _ report: MachineReport) {
    self.keyspace = keyspace
    self.report = report
  }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__report_request__unpack) {
      message throws(WireError) in
      Self(keyspace: try ProtoCoding.string(message.keyspace, "keyspace"), try MachineReport(message.report))
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__ReportRequest(), streamdiff__v1__report_request__init) {
      $0.keyspace = $1.string(keyspace)
      $0.report = $1.message(streamdiff__v1__machine_report__init, report.fill)
    }
  }
}

package struct ReportResponse: WireMessage {
  package var isNameShared: Bool
  /// The number of the retry that the follower has to take; 0 for none.
  package var retry: UInt64

  package init(isNameShared: Bool, retry: UInt64 = 0) {
    self.isNameShared = isNameShared
    self.retry = retry
  }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__report_response__unpack) {
      message throws(WireError) in Self(isNameShared: message.name_is_shared != 0, retry: message.retry)
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__ReportResponse(), streamdiff__v1__report_response__init)
    { message, _ in
      message.name_is_shared = isNameShared ? 1 : 0
      message.retry = retry
    }
  }
}

extension HeldReport {
  /// A short report has many empty fields, which take memory but no bytes.
  static let amplification: Int = 64

  init(_ pointer: UnsafeMutablePointer<Streamdiff__V1__HeldReport>?) throws(WireError) {
    guard let message = pointer?.pointee else { throw WireError(.malformed, "a machine has no report") }
    let identity = try ReporterIdentity(name: message.identity, key: message.identity_key)
    self.init(try MachineReport(message.report), from: identity, age: ProtoCoding.age(message.age_ms))
    span = .milliseconds(message.span_ms)
    hidesFollower = message.hides_follower != 0
    standstill.duration = .milliseconds(message.unchanged_ms)
    standstill.restarts = Int(message.restarts)
    isReloaded = message.reloaded != 0
    isNameShared = message.name_is_shared != 0
    failedCommand = try MachineReport.Failure(message.failed_command)
  }

  func fill(_ message: inout Streamdiff__V1__HeldReport, _ arena: inout MessageArena) {
    message.report = arena.message(streamdiff__v1__machine_report__init, report.fill)
    message.identity = arena.string(identity.name)
    message.identity_key = arena.bytes(identity.key?.bytes ?? [])
    message.age_ms = age.microseconds / 1000
    message.span_ms = ProtoCoding.milliseconds(span)
    message.hides_follower = hidesFollower ? 1 : 0
    message.unchanged_ms = ProtoCoding.milliseconds(standstill.duration)
    message.restarts = UInt32(clamping: standstill.restarts)
    message.reloaded = isReloaded ? 1 : 0
    message.failed_command = failedCommand?.encoded(in: &arena)
    message.name_is_shared = isNameShared ? 1 : 0
  }
}

extension ReporterIdentity {
  init(name: UnsafeMutablePointer<CChar>?, key: ProtobufCBinaryData) throws(WireError) {
    self.init(
      name: try ProtoCoding.string(name, "identity", limit: RolloutLimits.nameBytes),
      key: try ProtoCoding.digest(key, "identity_key"))
  }
}

extension MachineReport {
  fileprivate init(_ pointer: UnsafeMutablePointer<Streamdiff__V1__MachineReport>?) throws(WireError) {
    guard let message = pointer?.pointee else { throw WireError(.malformed, "the report is missing") }
    self.init(name: try ProtoCoding.reportText(message.name, "name", RolloutLimits.nameBytes))
    guard !name.isEmpty else { throw WireError(.malformed, "name is empty") }
    destination = try ProtoCoding.reportText(
      message.destination, "destination", RolloutLimits.destinationBytes)
    channel = try ProtoCoding.reportText(message.channel, "channel", VersionTag.maximumBytes)
    guard channel.isEmpty || VersionTag(channel) != nil else {
      throw WireError(.malformed, "channel: \(VersionTag.fault(of: channel))")
    }
    if message.machine_id != 0 { machineID = message.machine_id }
    process = message.process
    sequence = message.sequence
    follows = message.follows != 0
    running = try Content(message.running)
    isPartial = message.partial != 0
    isChecked = message.checked != 0
    isExecuted = message.executed != 0
    isChanging = message.changing != 0
    hasStopped = message.stopped != 0
    hasEnded = message.ended != 0
    isStarting = message.starting != 0
    takesRetries = message.takes_retries != 0
    retry = message.retry
    workSteps = message.work_steps
    isRetrying = message.retrying != 0
    turn = try TurnReport(message.turn)
    if message.health != STREAMDIFF__V1__MACHINE_REPORT__HEALTH__UNKNOWN {
      isHealthy = message.health == STREAMDIFF__V1__MACHINE_REPORT__HEALTH__HEALTHY
    }
    if let check = message.failing_check?.pointee {
      failingCheck = FailingCheck(
        duration: ProtoCoding.age(check.duration_ms),
        output: try ProtoCoding.reportText(check.output, "output", RolloutLimits.checkOutputBytes))
    }
    if message.remaining_delay_ms > 0 { remainingDelay = ProtoCoding.age(message.remaining_delay_ms) }
    interval = ProtoCoding.interval(message.interval_ms)
    download = (message.download?.pointee).map {
      Download(version: $0.version, receivedBytes: $0.received_bytes, contentBytes: $0.content_bytes)
    }
    if message.certificate_expiry > 0 {
      certificate = CertificateExpiry(
        time: message.certificate_expiry, isNear: message.certificate_expiring != 0)
    }
    for pointer in Array(message.warnings, count: message.n_warnings) {
      guard let warning = try MachineWarning(pointer) else { continue }
      if !warnings.contains(where: { $0.kind == warning.kind }) { warnings.append(warning) }
    }
    failure = try Failure(message.failure)
    deployFile = DeployFileUse(number: message.deploy_file.rawValue) ?? .declined
    migratedVersion = message.migrated_version
  }

  fileprivate func fill(_ message: inout Streamdiff__V1__MachineReport, _ arena: inout MessageArena) {
    message.name = arena.string(name)
    message.destination = arena.string(destination)
    message.channel = arena.string(channel)
    message.machine_id = machineID ?? 0
    message.process = process
    message.sequence = sequence
    message.follows = follows ? 1 : 0
    message.running = running?.encoded(in: &arena)
    message.partial = isPartial ? 1 : 0
    message.checked = isChecked ? 1 : 0
    message.executed = isExecuted ? 1 : 0
    message.changing = isChanging ? 1 : 0
    message.stopped = hasStopped ? 1 : 0
    message.ended = hasEnded ? 1 : 0
    message.starting = isStarting ? 1 : 0
    message.takes_retries = takesRetries ? 1 : 0
    message.turn = turn?.encoded(in: &arena)
    if let isHealthy {
      message.health =
        isHealthy
        ? STREAMDIFF__V1__MACHINE_REPORT__HEALTH__HEALTHY : STREAMDIFF__V1__MACHINE_REPORT__HEALTH__UNHEALTHY
    }
    if let failingCheck {
      message.failing_check = arena.message(streamdiff__v1__machine_report__failing_check__init) {
        $0.duration_ms = failingCheck.duration.microseconds / 1000
        $0.output = $1.string(failingCheck.output)
      }
    }
    message.retry = retry
    message.retrying = isRetrying ? 1 : 0
    message.work_steps = workSteps
    message.remaining_delay_ms = UInt64(ProtoCoding.milliseconds(remainingDelay))
    message.interval_ms = ProtoCoding.milliseconds(interval)
    message.certificate_expiry = certificate?.time ?? 0
    message.certificate_expiring = certificate?.isNear == true ? 1 : 0
    message.n_warnings = warnings.count
    message.warnings = arena.messages(warnings, streamdiff__v1__machine_report__warning__init) {
      $1.fill(&$0, &$2)
    }
    if let download {
      message.download = arena.message(streamdiff__v1__machine_report__download__init) { message, _ in
        message.version = download.version
        message.received_bytes = download.receivedBytes
        message.content_bytes = download.contentBytes
      }
    }
    message.failure = failure?.encoded(in: &arena)
    message.deploy_file = .init(rawValue: deployFile.number)
    message.migrated_version = migratedVersion
  }
}

extension MachineReport.Failure {
  fileprivate init?(_ pointer: UnsafeMutablePointer<Streamdiff__V1__MachineReport__Failure>?)
    throws(WireError)
  {
    guard let failed = pointer?.pointee else { return nil }
    // A stage of a later release is still a failure.
    self.init(
      Stage(number: failed.stage.rawValue) ?? .pull, at: try MachineReport.Content(failed.content),
      message: try ProtoCoding.reportText(failed.message, "message", RolloutLimits.messageBytes))
    output = try ProtoCoding.reportText(failed.output, "output", RolloutLimits.outputBytes)
  }

  fileprivate func encoded(in arena: inout MessageArena) -> UnsafeMutablePointer<
    Streamdiff__V1__MachineReport__Failure
  > {
    arena.message(streamdiff__v1__machine_report__failure__init) {
      $0.stage = .init(rawValue: stage.number)
      $0.content = content?.encoded(in: &$1)
      $0.message = $1.string(message)
      $0.output = $1.string(output)
    }
  }
}

extension MachineReport.Content {
  init?(_ pointer: UnsafeMutablePointer<Streamdiff__V1__MachineReport__Content>?) throws(WireError) {
    guard let message = pointer?.pointee else { return nil }
    self.init(version: message.version, root: try ProtoCoding.digest(message.root, "root"))
  }

  func encoded(in arena: inout MessageArena) -> UnsafeMutablePointer<Streamdiff__V1__MachineReport__Content> {
    arena.message(streamdiff__v1__machine_report__content__init) {
      $0.version = version
      $0.root = $1.bytes(root?.bytes ?? [])
    }
  }
}

extension ProtoCoding {
  /// Reads a text that members pass on, and that protobuf-c would cut at a NUL.
  static func reportText(_ field: UnsafeMutablePointer<CChar>?, _ name: StaticString, _ limit: Int)
    throws(WireError)
    -> String
  {
    let text: String = try string(field, name)
    guard text.utf8.count <= limit, !text.utf8.contains(0) else {
      throw WireError(.malformed, "\(name) must have at most \(limit) bytes, and no NUL")
    }
    return text
  }

  /// A follower's interval, within its limits; `nil` for the usual one.
  static func interval(_ milliseconds: UInt32) -> Duration? {
    let range = RolloutLimits.intervals
    return milliseconds == 0 ? nil : min(max(.milliseconds(milliseconds), range.lowerBound), range.upperBound)
  }

  /// At most 49 days, which is longer than any report is kept.
  static func age(_ milliseconds: UInt64) -> Duration { .milliseconds(UInt32(clamping: milliseconds)) }

  static func milliseconds(_ time: Duration?) -> UInt32 { UInt32(clamping: (time?.microseconds ?? 0) / 1000) }
}
