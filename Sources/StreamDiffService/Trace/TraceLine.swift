import FoundationEssentials
import StreamDiffCore

/// A trace line is a JSON object with `kind` and `time_ns` since the session began. All numbers are whole, times in
/// nanoseconds, so that what is read is what was written. What the kernel did not report is left out.
///
///     settings  the tunables by their names, as text; at time 0 a session begins
///     hint      the receiver's hint
///     decision  an observation, and what the controller decided after it; for a patch, nothing about chunks
///     report    in a receiver's trace, how the sender says that it sends; at time 0 a session begins
///
/// `codec` and `level` are the controller's choice, and `used_codec` and `used_level` are what the data got. They
/// differ while a server is short of memory for compressors. The lines of a patch have `patch` as their `used_codec`.
extension TraceLine {
  /// Why a line was refused.
  package struct Problem: Error, CustomStringConvertible {
    package let description: String
  }

  /// The longest line. Those that this program writes have a few thousand bytes.
  static let maximumBytes: Int = 64 << 10

  public var text: String {
    let encoder = JSONEncoder()
    encoder.outputFormatting = [.sortedKeys, .withoutEscapingSlashes]
    do { return String(decoding: try encoder.encode(TraceObject(self)), as: UTF8.self) } catch {
      preconditionFailure("integers and strings always have a JSON form: \(error)")
    }
  }

  /// - Parameter line: without its line feed.
  package init(_ line: some Collection<UInt8>) throws {
    guard line.count <= Self.maximumBytes else {
      throw Problem(description: "the line has more than \(Self.maximumBytes) bytes")
    }
    do { self = try JSONDecoder().decode(TraceObject.self, from: Data(line)).line } catch is DecodingError {
      throw Problem(description: "the line is not a JSON object")
    }
  }
}

private struct TraceObject: Codable {
  var line: TraceLine

  init(_ line: TraceLine) { self.line = line }

  init(from decoder: any Decoder) throws {
    let members = TraceMembers(.reading(try decoder.container(keyedBy: TraceMembers.Name.self)))
    var kind: String = ""
    try members.code("kind", &kind)
    switch kind {
    case "settings": line = .settings(AdaptationSettings(), .zero)
    case "hint": line = .hint(AdaptationHint(), .zero)
    case "decision":
      let settings = ChunkSettings(bytes: TransferController.firstChunkBytes, encoding: .plain)
      line = .decision(Observation(), Decision(settings: settings, bytesInFlight: 0, reason: ""))
    case "report": line = .report(nil, payloadBytes: 0, .zero)
    default: throw TraceLine.Problem(description: "the kind \(printable(kind.utf8)) is unknown")
    }
    line = try members.line(line)
    if let name = members.unread.min() {
      throw TraceLine.Problem(description: "the member \(printable(name.utf8)) does not belong here")
    }
  }

  func encode(to encoder: any Encoder) throws {
    var container = encoder.container(keyedBy: TraceMembers.Name.self)
    let kind: String =
      switch line {
      case .settings: "settings"
      case .hint: "hint"
      case .decision: "decision"
      case .report: "report"
      }
    try container.encode(kind, forKey: TraceMembers.Name(stringValue: "kind"))
    _ = try TraceMembers(.writing(container)).line(line)
  }
}

// MARK: The members of each kind

extension TraceMembers {
  private static let codecs: [String: Codec] = ["none": .none, "zstd": .zstd, "snappy": .snappy]

  /// - Returns: the line with the values that were read.
  fileprivate func line(_ line: TraceLine) throws -> TraceLine {
    switch line {
    case .settings(var settings, var elapsed):
      try time("time_ns", &elapsed)
      try code(&settings)
      return .settings(settings, elapsed)
    case .hint(var hint, var elapsed):
      try time("time_ns", &elapsed)
      try code(&hint)
      return .hint(hint, elapsed)
    case .decision(var observation, var decision):
      try code(&observation)
      try code(&decision, isPatch: observation.isPatch)
      return .decision(observation, decision)
    case .report(var report, var bytes, var elapsed):
      try time("time_ns", &elapsed)
      try code("received_bytes", &bytes)
      try optional("policy", &report, blank: AdaptationReport()) { try code(&$0) }
      return .report(report, payloadBytes: bytes, elapsed)
    }
  }

  private func code(_ settings: inout AdaptationSettings) throws {
    // Some stored traces have no `delta`.
    for tunable in Tunable.ofSessions where tunable != .delta || has(tunable.rawValue, whenWriting: true) {
      var changed = settings
      try code(tunable.rawValue, &settings, as: settings.text(of: tunable)) { text in
        try changed.set(tunable, to: text)
        return changed
      }
    }
    guard case .reading = container else { return }
    do { try settings.check() } catch { throw TraceLine.Problem(description: error.detail) }
  }

  private func code(_ hint: inout AdaptationHint) throws {
    try code("decode_bytes_per_second", &hint.decodeBytesPerSecond)
    try code("apply_bytes_per_second", &hint.applyBytesPerSecond)
    try code("credit", &hint.credit)
    try code("chunk_min", &hint.chunkMinimum)
    try code("chunk_max", &hint.chunkMaximum)
    try list("settings", &hint.settings, as: hint.settings.map { [$0.name, $0.value] }) { pair in
      pair.count == 2 ? Setting(name: pair[0], value: pair[1]) : nil
    }
  }

  private func code(_ observation: inout Observation) throws {
    try time("time_ns", &observation.time)
    try optional("rtt_ns", &observation.link, blank: LinkSample()) { try code(&$0) }
    try optional("ping_ns", &observation.pingRTT, blank: .zero) { try time("ping_ns", &$0) }
    if observation.pingRTT != nil { try count("ping_queue_bytes", &observation.pingQueue) }
    var patchLevel: Int32? = observation.patchFrames.last?.level
    try used(&observation.encoding, isPatch: &observation.isPatch, patchLevel: &patchLevel)
    try count("chunks", &observation.chunks)
    try count("plain_bytes", &observation.plainBytes)
    try count("payload_bytes", &observation.payloadBytes)
    try time("encode_ns", &observation.encodeTime)
    try time("send_wait_ns", &observation.sendWait)
    if has("rate_wait_ns", whenWriting: observation.rateWait > .zero) {
      try time("rate_wait_ns", &observation.rateWait)
    }
    try time("credit_wait_ns", &observation.creditWait)
    try time("source_wait_ns", &observation.sourceWait)
    try count("acknowledged_bytes", &observation.acknowledgedBytes)
    try optional("acknowledgement_ns", &observation.acknowledgementDelay, blank: .zero) {
      try time("acknowledgement_ns", &$0)
    }
    try count("bytes_in_flight", &observation.bytesInFlight)
    try code("probes", &observation.probes)
    try code("patch_frames", &observation.patchFrames)
  }

  private func code(_ link: inout LinkSample) throws {
    try time("rtt_ns", &link.rtt)
    try time("rtt_variance_ns", &link.rttVariance)
    try time("min_rtt_ns", &link.minRTT)
    try code("bytes_sent", &link.bytesSent)
    try code("bytes_retransmitted", &link.bytesRetransmitted)
    try code("bytes_acknowledged", &link.bytesAcknowledged)
    try code("delivery_rate", &link.deliveryRate)
    try code("app_limited", &link.isAppLimited)
    try code("bytes_not_sent", &link.bytesNotSent)
    try code("congestion", &link.congestion)
  }

  private func code(_ decision: inout Decision, isPatch: Bool) throws {
    if !isPatch {
      try count("chunk", &decision.settings.bytes, in: 1...Limits.chunkBytes)
      let codec: Codec = decision.settings.encoding.codec
      try code("codec", &decision.settings.encoding.codec, as: "\(codec)") { Self.codecs[$0] }
      try code("level", &decision.settings.encoding.level)
      try count("in_flight", &decision.bytesInFlight)
    }
    try optional("patch_level", &decision.patchLevel, blank: 0) { try code("patch_level", &$0) }
    try optional("set_congestion", &decision.congestion, blank: .other) { try code("set_congestion", &$0) }
    try list("probe", &decision.probe, as: decision.probe) { $0 }
    try code("reason", &decision.reason)
  }

  private func code(_ report: inout AdaptationReport) throws {
    var isPatch: Bool = report.isPatch
    var patchLevel: Int32? = isPatch ? report.level : nil
    try used(&report.encoding, isPatch: &isPatch, patchLevel: &patchLevel)
    if let patchLevel { report.encoding = ChunkEncoding(codec: .zstd, level: patchLevel) }
    if !isPatch {
      try code("chunk", &report.chunk)
      try code("in_flight", &report.bytesInFlight)
    }
    try time("rtt_ns", &report.rtt)
    try time("min_rtt_ns", &report.minRTT)
    try code("loss_ppm", &report.loss, as: Int((report.loss * 1e6).rounded())) { millionths in
      (0...1_000_000).contains(millionths) ? Double(millionths) / 1e6 : nil
    }
    try code("wire_rate", &report.wireRate)
    try code("plain_rate", &report.plainRate)
    try code("policy", &report.policy)
    try code("congestion", &report.congestion)
    try code("reason", &report.reason)
  }

  /// The encoding that the sender has used. A patch has no codec, and its level may be unknown.
  private func used(_ encoding: inout ChunkEncoding, isPatch: inout Bool, patchLevel: inout Int32?) throws {
    var name: String = isPatch ? "patch" : "\(encoding.codec)"
    try code("used_codec", &name, as: name) { $0 == "patch" || Self.codecs[$0] != nil ? $0 : nil }
    isPatch = name == "patch"
    if let codec = Self.codecs[name] {
      encoding.codec = codec
      try code("used_level", &encoding.level)
    } else {
      try optional("used_level", &patchLevel, blank: 0) { try code("used_level", &$0) }
    }
  }

  /// Each result is a list of level, plain bytes, payload bytes and nanoseconds.
  private func code(_ name: String, _ results: inout [CodecProbeResult]) throws {
    let lists: [[Int]] = results.map {
      [Int($0.level), $0.plainBytes, $0.payloadBytes, Int($0.time.nanoseconds)]
    }
    try list(name, &results, as: lists) { (numbers: [Int]) -> CodecProbeResult? in
      guard numbers.count == 4, let level = Int32(exactly: numbers[0]),
        numbers[1...2].allSatisfy(Self.counts.contains), Self.times.contains(numbers[3])
      else { return nil }
      return CodecProbeResult(
        level: level, plainBytes: numbers[1], payloadBytes: numbers[2], time: .nanoseconds(numbers[3]))
    }
  }
}

// MARK: Single members

/// The members of one line. Each call writes its value, or replaces it with the one that it reads, so that one list of
/// calls describes both directions.
private final class TraceMembers {
  struct Name: CodingKey {
    let stringValue: String
    var intValue: Int? { nil }

    init(stringValue: String) { self.stringValue = stringValue }
    init?(intValue: Int) { nil }
  }

  enum Container {
    case writing(KeyedEncodingContainer<Name>)
    case reading(KeyedDecodingContainer<Name>)
  }

  /// Bounds of the counts of one interval and of times in nanoseconds: sums of many stay far from what an integer holds.
  static let counts: ClosedRange<Int> = 0...(1 << 48)
  static let times: ClosedRange<Int> = 0...(1 << 56)

  let container: Container
  private(set) var unread: Set<String> = []

  init(_ container: Container) {
    self.container = container
    if case .reading(let members) = container { unread = Set(members.allKeys.map(\.stringValue)) }
  }

  func has(_ name: String, whenWriting isPresent: Bool) -> Bool {
    guard case .reading = container else { return isPresent }
    return unread.contains(name)
  }

  /// - Parameters:
  ///   - form: the value as it is written.
  ///   - read: makes a value of a form, or returns `nil` if the form is not allowed.
  func code<Value, Form: Codable>(
    _ name: String, _ value: inout Value, as form: Form, read: (Form) throws -> Value?
  ) throws {
    switch container {
    case .writing(var members): try members.encode(form, forKey: Name(stringValue: name))
    case .reading(let members):
      guard unread.remove(name) != nil else { throw TraceLine.Problem(description: "no \(name)") }
      guard let found = try? read(members.decode(Form.self, forKey: Name(stringValue: name))) else {
        throw TraceLine.Problem(description: "\(name) has an invalid value")
      }
      value = found
    }
  }

  func code<Value: Codable>(_ name: String, _ value: inout Value) throws {
    try code(name, &value, as: value) { $0 }
  }

  func code(_ name: String, _ control: inout CongestionControl) throws {
    try code(name, &control, as: control.rawValue) { CongestionControl(rawValue: $0) }
  }

  func count(_ name: String, _ count: inout Int, in range: ClosedRange<Int> = TraceMembers.counts) throws {
    try code(name, &count, as: count) { range.contains($0) ? $0 : nil }
  }

  func time(_ name: String, _ time: inout Duration) throws {
    try code(name, &time, as: Int(time.nanoseconds)) { Self.times.contains($0) ? .nanoseconds($0) : nil }
  }

  /// An empty list is absent.
  func list<Value, Form: Codable>(
    _ name: String, _ values: inout [Value], as forms: [Form], read: (Form) -> Value?
  ) throws {
    guard has(name, whenWriting: !forms.isEmpty) else { return }
    try code(name, &values, as: forms) { (forms: [Form]) -> [Value]? in
      let found: [Value] = forms.compactMap(read)
      return found.count == forms.count ? found : nil
    }
  }

  /// A value that is `nil` is absent.
  /// - Parameter name: one of the members that `body` codes.
  func optional<Value>(
    _ name: String, _ value: inout Value?, blank: Value, _ body: (inout Value) throws -> Void
  ) throws {
    guard has(name, whenWriting: value != nil) else { return }
    var present: Value = value ?? blank
    try body(&present)
    value = present
  }
}
