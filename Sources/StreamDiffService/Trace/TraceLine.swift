import StreamDiffCore

/// A trace line is a JSON object with `kind` and `time_ns` since the session began. All numbers are whole, times in
/// nanoseconds, so that what is read is what was written. What the kernel did not report is left out.
///
///     settings  the tunables by their names, as text; at time 0 a session begins
///     hint      the receiver's hint
///     decision  an observation, and what the controller decided after it; for a patch, nothing about chunks
///     report    in a receiver's trace, how the sender says that it sends; at time 0 a session begins
extension TraceLine {
  public var text: String {
    var object = ObjectText()
    switch self {
    case .settings(let settings, let time):
      object.add("kind", "settings")
      object.add("time_ns", time)
      for tunable in Tunable.ofSessions { object.add(tunable.rawValue, settings.text(of: tunable)) }
    case .hint(let hint, let time):
      object.add("kind", "hint")
      object.add("time_ns", time)
      object.add(hint)
    case .decision(let observation, let decision):
      object.add("kind", "decision")
      object.add(observation)
      object.add(decision, isPatch: observation.isPatch)
    case .report(let report, let bytes, let time):
      object.add("kind", "report")
      object.add("time_ns", time)
      object.add("received_bytes", bytes)
      if let report { object.add(report) }
    }
    return object.text
  }
}

// MARK: Reading

extension TraceLine {
  /// Bounds of the counts of one interval and of times in nanoseconds: sums of many stay far from what an integer holds.
  private static let countLimit = 1 << 48
  private static let timeLimit: Int64 = 1 << 56

  /// Reads what `text` wrote, and nothing else.
  /// - Parameter line: without its line feed.
  public init(_ line: UnsafeRawBufferPointer) throws(JSONProblem) {
    var object = try ObjectReader(line)
    switch try object.text("kind") {
    case "settings":
      var settings = AdaptationSettings()
      // Traces of older versions have no `delta`.
      for tunable in Tunable.ofSessions where tunable != .delta || object.has(tunable.rawValue) {
        settings = try object.text(tunable.rawValue) { text in
          var changed = settings
          return (try? changed.set(tunable, to: text)).map { changed }
        }
      }
      do throws(TunableError) {
        try settings.check()
      } catch {
        throw JSONProblem(column: 1, reason: error.detail)
      }
      self = .settings(settings, try Self.time(&object, "time_ns"))
    case "hint": self = .hint(try Self.hint(&object), try Self.time(&object, "time_ns"))
    case "decision":
      let observation = try Self.observation(&object)
      self = .decision(observation, try Self.decision(&object, isPatch: observation.isPatch))
    case "report":
      let report = object.has("policy") ? try Self.report(&object) : nil
      self = .report(
        report, payloadBytes: try Self.total(&object, "received_bytes"), try Self.time(&object, "time_ns"))
    case let kind: throw JSONProblem(column: 1, reason: "the kind \(printable(kind.utf8)) is unknown")
    }
    try object.finish()
  }

  private static func time(_ object: inout ObjectReader, _ name: String) throws(JSONProblem) -> Duration {
    .nanoseconds(try object.number(name, in: 0...timeLimit))
  }

  private static func count(_ object: inout ObjectReader, _ name: String) throws(JSONProblem) -> Int {
    try object.number(name, in: 0...countLimit)
  }

  private static func total(_ object: inout ObjectReader, _ name: String) throws(JSONProblem) -> UInt64 {
    try object.number(name)
  }

  private static func hint(_ object: inout ObjectReader) throws(JSONProblem) -> AdaptationHint {
    var hint = AdaptationHint()
    hint.decodeBytesPerSecond = try total(&object, "decode_bytes_per_second")
    hint.applyBytesPerSecond = try total(&object, "apply_bytes_per_second")
    hint.credit = try total(&object, "credit")
    hint.chunkMinimum = try object.number("chunk_min")
    hint.chunkMaximum = try object.number("chunk_max")
    guard object.has("settings") else { return hint }
    hint.settings = try object.list("settings") { value in
      guard case .list(let pair) = value, pair.count == 2, case .text(let name) = pair[0],
        case .text(let text) = pair[1]
      else { return nil }
      return Setting(name: name, value: text)
    }
    return hint
  }

  private static func observation(_ object: inout ObjectReader) throws(JSONProblem) -> Observation {
    var observation = Observation()
    observation.time = try time(&object, "time_ns")
    if object.has("rtt_ns") { observation.link = try link(&object) }
    if object.has("ping_ns") {
      observation.pingRTT = try time(&object, "ping_ns")
      observation.pingQueue = try count(&object, "ping_queue_bytes")
    }
    let used = try usedEncoding(&object)
    (observation.isPatch, observation.encoding) = (used.isPatch, used.isPatch ? .plain : used.encoding)
    observation.chunks = try count(&object, "chunks")
    observation.plainBytes = try count(&object, "plain_bytes")
    observation.payloadBytes = try count(&object, "payload_bytes")
    observation.encodeTime = try time(&object, "encode_ns")
    observation.sendWait = try time(&object, "send_wait_ns")
    if object.has("rate_wait_ns") { observation.rateWait = try time(&object, "rate_wait_ns") }
    observation.creditWait = try time(&object, "credit_wait_ns")
    observation.sourceWait = try time(&object, "source_wait_ns")
    observation.acknowledgedBytes = try count(&object, "acknowledged_bytes")
    if object.has("acknowledgement_ns") {
      observation.acknowledgementDelay = try time(&object, "acknowledgement_ns")
    }
    observation.bytesInFlight = try count(&object, "bytes_in_flight")
    observation.probes = try results(&object, "probes")
    observation.patchFrames = try results(&object, "patch_frames")
    return observation
  }

  private static func results(_ object: inout ObjectReader, _ name: String) throws(JSONProblem)
    -> [CodecProbeResult]
  {
    guard object.has(name) else { return [] }
    return try object.list(name) { value in
      guard case .list(let numbers) = value, numbers.count == 4,
        let level: Int32 = ObjectReader.number(numbers[0]),
        let plainBytes = ObjectReader.number(numbers[1], in: 0...countLimit),
        let payloadBytes = ObjectReader.number(numbers[2], in: 0...countLimit),
        let time = ObjectReader.number(numbers[3], in: 0...timeLimit)
      else { return nil }
      return CodecProbeResult(
        level: level, plainBytes: plainBytes, payloadBytes: payloadBytes, time: .nanoseconds(time))
    }
  }

  private static func report(_ object: inout ObjectReader) throws(JSONProblem) -> AdaptationReport {
    var report = AdaptationReport()
    let used = try usedEncoding(&object)
    report.encoding = used.encoding
    if !used.isPatch {
      report.chunk = try object.number("chunk")
      report.bytesInFlight = try total(&object, "in_flight")
    }
    report.rtt = try time(&object, "rtt_ns")
    report.minRTT = try time(&object, "min_rtt_ns")
    report.loss = Double(try object.number("loss_ppm", in: 0...1_000_000)) / 1e6
    report.wireRate = try total(&object, "wire_rate")
    report.plainRate = try total(&object, "plain_rate")
    report.policy = try object.text("policy")
    report.congestion = try object.text("congestion")
    report.reason = try object.text("reason")
    return report
  }

  private static func link(_ object: inout ObjectReader) throws(JSONProblem) -> LinkSample {
    var link = LinkSample()
    link.rtt = try time(&object, "rtt_ns")
    link.rttVariance = try time(&object, "rtt_variance_ns")
    link.minRTT = try time(&object, "min_rtt_ns")
    link.bytesSent = try total(&object, "bytes_sent")
    link.bytesRetransmitted = try total(&object, "bytes_retransmitted")
    link.bytesAcknowledged = try total(&object, "bytes_acknowledged")
    link.deliveryRate = try total(&object, "delivery_rate")
    link.isAppLimited = try object.boolean("app_limited")
    link.bytesNotSent = try total(&object, "bytes_not_sent")
    link.congestion = try object.text("congestion") { CongestionControl(rawValue: $0) }
    return link
  }

  private static func decision(_ object: inout ObjectReader, isPatch: Bool) throws(JSONProblem) -> Decision {
    var decision = Decision(
      settings: ChunkSettings(bytes: TransferController.firstChunkBytes, encoding: .plain), bytesInFlight: 0,
      reason: try object.text("reason"))
    if !isPatch {
      decision.settings = ChunkSettings(
        bytes: try object.number("chunk", in: 1...Limits.chunkBytes),
        encoding: ChunkEncoding(
          codec: try object.text("codec") { codecs[$0] }, level: try object.number("level")))
      decision.bytesInFlight = try count(&object, "in_flight")
    }
    if object.has("patch_level") { decision.patchLevel = try object.number("patch_level") as Int32 }
    if object.has("set_congestion") {
      decision.congestion = try object.text("set_congestion") { CongestionControl(rawValue: $0) }
    }
    if object.has("probe") { decision.probe = try object.list("probe") { ObjectReader.number($0) } }
    return decision
  }

  private static let codecs: [String: Codec] = ["none": .none, "zstd": .zstd, "snappy": .snappy]

  private static func usedEncoding(_ object: inout ObjectReader) throws(JSONProblem) -> (
    encoding: ChunkEncoding, isPatch: Bool
  ) {
    let name = try object.text("used_codec") { codecs[$0] != nil || $0 == "patch" ? $0 : nil }
    let isPatch = name == "patch"
    if isPatch, !object.has("used_level") { return (.plain, true) }
    return (ChunkEncoding(codec: codecs[name] ?? .zstd, level: try object.number("used_level")), isPatch)
  }
}

// MARK: Writing

/// Writes a flat JSON object.
private struct ObjectText {
  private var members: [String] = []

  var text: String { "{\(members.joined(separator: ","))}" }

  mutating func add(_ name: String, _ text: String) {
    members.append("\(JSONText.string(name)):\(JSONText.string(text))")
  }

  mutating func add(_ name: String, _ number: some BinaryInteger) { members.append("\"\(name)\":\(number)") }

  mutating func add(_ name: String, _ isTrue: Bool) { members.append("\"\(name)\":\(isTrue)") }

  mutating func add(_ name: String, _ time: Duration) { add(name, time.nanoseconds) }

  mutating func add(_ hint: AdaptationHint) {
    add("decode_bytes_per_second", hint.decodeBytesPerSecond)
    add("apply_bytes_per_second", hint.applyBytesPerSecond)
    add("credit", hint.credit)
    add("chunk_min", hint.chunkMinimum)
    add("chunk_max", hint.chunkMaximum)
    guard !hint.settings.isEmpty else { return }
    let settings = hint.settings.map { "[\(JSONText.string($0.name)),\(JSONText.string($0.value))]" }
    members.append("\"settings\":[\(settings.joined(separator: ","))]")
  }

  mutating func add(_ observation: Observation) {
    add("time_ns", observation.time)
    if let link = observation.link { add(link) }
    if let ping = observation.pingRTT {
      add("ping_ns", ping)
      add("ping_queue_bytes", observation.pingQueue)
    }
    add("used_codec", observation.isPatch ? "patch" : "\(observation.encoding.codec)")
    let level = observation.isPatch ? observation.patchFrames.last?.level : observation.encoding.level
    if let level { add("used_level", level) }
    add("chunks", observation.chunks)
    add("plain_bytes", observation.plainBytes)
    add("payload_bytes", observation.payloadBytes)
    add("encode_ns", observation.encodeTime)
    add("send_wait_ns", observation.sendWait)
    if observation.rateWait > .zero { add("rate_wait_ns", observation.rateWait) }
    add("credit_wait_ns", observation.creditWait)
    add("source_wait_ns", observation.sourceWait)
    add("acknowledged_bytes", observation.acknowledgedBytes)
    if let delay = observation.acknowledgementDelay { add("acknowledgement_ns", delay) }
    add("bytes_in_flight", observation.bytesInFlight)
    add("probes", observation.probes)
    add("patch_frames", observation.patchFrames)
  }

  /// Writes level, plain bytes, payload bytes and nanoseconds of each result, if there are any.
  private mutating func add(_ name: String, _ results: [CodecProbeResult]) {
    guard !results.isEmpty else { return }
    let lists = results.map { "[\($0.level),\($0.plainBytes),\($0.payloadBytes),\($0.time.nanoseconds)]" }
    members.append("\"\(name)\":[\(lists.joined(separator: ","))]")
  }

  mutating func add(_ report: AdaptationReport) {
    add("used_codec", report.codecName)
    if let level = report.level { add("used_level", level) }
    if !report.isPatch {
      add("chunk", report.chunk)
      add("in_flight", report.bytesInFlight)
    }
    add("rtt_ns", report.rtt)
    add("min_rtt_ns", report.minRTT)
    add("loss_ppm", Int((report.loss * 1e6).rounded()))
    add("wire_rate", report.wireRate)
    add("plain_rate", report.plainRate)
    add("policy", report.policy)
    add("congestion", report.congestion)
    add("reason", report.reason)
  }

  private mutating func add(_ link: LinkSample) {
    add("rtt_ns", link.rtt)
    add("rtt_variance_ns", link.rttVariance)
    add("min_rtt_ns", link.minRTT)
    add("bytes_sent", link.bytesSent)
    add("bytes_retransmitted", link.bytesRetransmitted)
    add("bytes_acknowledged", link.bytesAcknowledged)
    add("delivery_rate", link.deliveryRate)
    add("app_limited", link.isAppLimited)
    add("bytes_not_sent", link.bytesNotSent)
    add("congestion", link.congestion.rawValue)
  }

  mutating func add(_ decision: Decision, isPatch: Bool) {
    if !isPatch {
      add("chunk", decision.settings.bytes)
      add("codec", "\(decision.settings.encoding.codec)")
      add("level", decision.settings.encoding.level)
      add("in_flight", decision.bytesInFlight)
    }
    if let level = decision.patchLevel { add("patch_level", level) }
    if let congestion = decision.congestion { add("set_congestion", congestion.rawValue) }
    if !decision.probe.isEmpty {
      members.append("\"probe\":[\(decision.probe.map(String.init).joined(separator: ","))]")
    }
    add("reason", decision.reason)
  }
}
