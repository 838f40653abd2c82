import CStreamDiffProtos
import StreamDiffCore

extension AdaptationHint {
  /// The maximum number of settings in one message. There are fewer tunables.
  static let settingsLimit = 64

  init(_ message: Streamdiff__V1__AdaptationHint) throws(WireError) {
    self.init()
    decodeBytesPerSecond = message.decode_bytes_per_second
    applyBytesPerSecond = message.apply_bytes_per_second
    credit = message.credit
    chunkMinimum = message.chunk_min
    chunkMaximum = message.chunk_max
    recommendedChunk = message.recommended_chunk
    recommendedLevel = message.recommended_level
    settings = try [Setting](message.settings, message.n_settings)
  }

  func fill(_ message: inout Streamdiff__V1__AdaptationHint, _ arena: inout MessageArena) {
    message.decode_bytes_per_second = decodeBytesPerSecond
    message.apply_bytes_per_second = applyBytesPerSecond
    message.credit = credit
    message.chunk_min = chunkMinimum
    message.chunk_max = chunkMaximum
    message.recommended_chunk = recommendedChunk
    message.recommended_level = recommendedLevel
    message.n_settings = settings.count
    message.settings = arena.messages(settings, streamdiff__v1__setting__init) { $1.fill(&$0, &$2) }
  }
}

extension Setting {
  /// The maximum length of a name or a value, in bytes. No tunable needs more.
  static let textLimit = 64

  func fill(_ message: inout Streamdiff__V1__Setting, _ arena: inout MessageArena) {
    message.name = arena.string(name)
    message.value = arena.string(value)
    message.suggested = isSuggestion ? 1 : 0
  }
}

extension [Setting] {
  init(
    _ messages: UnsafeMutablePointer<UnsafeMutablePointer<Streamdiff__V1__Setting>?>?, _ count: Int
  ) throws(WireError) {
    guard count <= AdaptationHint.settingsLimit else {
      throw WireError(.tooLarge, "\(count) settings; the limit is \(AdaptationHint.settingsLimit)")
    }
    self = []
    for index in 0..<count {
      guard let message = messages?[index]?.pointee else { continue }
      var setting = Setting(
        name: try ProtoCoding.string(message.name, "name", limit: Setting.textLimit),
        value: try ProtoCoding.string(message.value, "value", limit: Setting.textLimit))
      setting.isSuggestion = message.suggested != 0
      append(setting)
    }
  }
}

extension AdaptationReport {
  /// The maximum length of each text, in bytes. A server keeps them for each session.
  static let textLimit = 1024

  init(_ message: Streamdiff__V1__AdaptationReport) throws(WireError) {
    self.init()
    guard let number = UInt8(exactly: message.codec.rawValue), let codec = Codec(rawValue: number) else {
      throw WireError(.unsupported, "codec \(message.codec.rawValue)")
    }
    chunk = message.chunk
    encoding = ChunkEncoding(codec: codec, level: message.level)
    bytesInFlight = message.in_flight
    rtt = .microseconds(Int64(clamping: message.rtt_us))
    minRTT = .microseconds(Int64(clamping: message.min_rtt_us))
    loss = min(1, Double(message.loss_ppm) / 1e6)
    wireRate = message.wire_rate
    plainRate = message.plain_rate
    linkRate = message.link_rate
    limit = SpeedLimit.Part(rawValue: Int(message.limit) - 1)
    if message.needs_bbr != 0 { advice.insert(.bbr) }
    if message.needs_buffers != 0 { advice.insert(.buffers) }
    policy = try ProtoCoding.string(message.policy, "policy", limit: Self.textLimit)
    congestion = try ProtoCoding.string(message.congestion, "congestion", limit: Self.textLimit)
    reason = try ProtoCoding.string(message.reason, "reason", limit: Self.textLimit)
    rejectedSettings = try ProtoCoding.string(message.unmet, "unmet", limit: Self.textLimit)
  }

  func fill(_ message: inout Streamdiff__V1__AdaptationReport, _ arena: inout MessageArena) {
    message.chunk = chunk
    message.codec = .init(rawValue: UInt32(encoding.codec.rawValue))
    message.level = encoding.level
    message.in_flight = bytesInFlight
    message.rtt_us = rtt.microseconds
    message.min_rtt_us = minRTT.microseconds
    message.loss_ppm = lossPerMillion
    message.wire_rate = wireRate
    message.plain_rate = plainRate
    message.link_rate = linkRate
    message.limit = limit.map { UInt32($0.rawValue + 1) } ?? 0
    message.needs_bbr = advice.contains(.bbr) ? 1 : 0
    message.needs_buffers = advice.contains(.buffers) ? 1 : 0
    message.policy = arena.string(policy)
    message.congestion = arena.string(congestion)
    message.reason = arena.string(reason)
    message.unmet = arena.string(rejectedSettings)
  }
}

extension AdaptationReport {
  var lossPerMillion: UInt32 { UInt32((min(1, max(0, loss)) * 1e6).rounded()) }
}

extension Duration {
  /// Microseconds, rounded down; 0 for a negative duration.
  var microseconds: UInt64 {
    let (seconds, attoseconds) = components
    return UInt64(clamping: seconds) * 1_000_000 + UInt64(clamping: attoseconds / 1_000_000_000_000)
  }
}
