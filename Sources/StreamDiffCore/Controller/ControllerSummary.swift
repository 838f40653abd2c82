/// Sums up what the controller did during one transfer, for a line of its summary.
package struct ControllerSummary: Sendable {
  /// A codec counts from this share of the chunks' bytes. The lists of pieces are compressed even if no file is.
  private static let leastCodecShare: Double = 0.02
  /// A limit is named from this share of the sending time.
  private static let leastLimitShare: Double = 0.25
  /// The longest time for which one report can blame the sender. A later one has waited in a queue behind the data.
  private static let longestSenderLimit: Duration = ReportSchedule.interval * 2

  private var levels: ClosedRange<Int32>?
  private var patchLevels: ClosedRange<Int32>?
  private var reportedLevel: Int32?
  private var chunkBytes: [Codec: Double] = [:]
  /// Plain bytes of the latest chunk, of the largest, and of the smallest that was full. A chunk that ends a patch or precedes
  /// a pause is cut short, so a size counts as full when two chunks in a row have it.
  private var sizes: (latest: Int, largest: Int, smallest: Int) = (0, 0, .max)
  /// From the peer's hello to the latest report.
  private var session: ClosedRange<Duration>?
  /// From the last event before the first chunk to the latest chunk, or to the latest report of bytes that were still travelling.
  private var sending: ClosedRange<Duration>?
  private var limitSeconds: [SpeedLimit.Part: Double] = [:]
  private var wireBytes: Double = 0
  private var lostBytes: Double = 0
  private var roundTrip: Duration?
  /// Whether `roundTrip` is from before the latest hello, and so may be that of a member which has redirected the client.
  private var isRoundTripStale: Bool = false
  private var advice: Set<LinkAdvice> = []

  package init() {}

  /// Notes a hello. On a slow link, the first report may arrive behind all of the data.
  package mutating func begin(now: Duration) {
    session = Self.extend(session, to: now)
    isRoundTripStale = true
  }

  /// Notes a chunk that has travelled. Its header does not tell its level, which is taken from the latest report.
  package mutating func add(chunk codec: Codec, bytes: Int, plainBytes: Int, now: Duration) {
    guard bytes > 0 else { return }
    if plainBytes == sizes.latest { sizes.smallest = min(sizes.smallest, plainBytes) }
    (sizes.latest, sizes.largest) = (plainBytes, max(sizes.largest, plainBytes))
    chunkBytes[codec, default: 0] += Double(bytes)
    sending = Self.extend(sending ?? session.map { $0.upperBound...$0.upperBound }, to: now)
    guard codec == .zstd, let level = reportedLevel else { return }
    levels = Self.extend(levels, to: level)
  }

  /// A report describes the time since the one before it.
  package mutating func add(_ report: AdaptationReport, now: Duration) {
    let length = max(.zero, now - (session?.upperBound ?? now)).seconds
    session = Self.extend(session, to: now)
    advice.formUnion(report.advice)
    if report.encoding.codec == .zstd, report.isPatch {
      patchLevels = Self.extend(patchLevels, to: report.encoding.level)
    } else if report.encoding.codec == .zstd {
      reportedLevel = report.encoding.level
    }
    if report.minRTT > .zero {
      if exchange(&isRoundTripStale, with: false) { roundTrip = nil }
      roundTrip = min(report.minRTT, roundTrip ?? report.minRTT)
    }
    if let limit = report.limit {
      let blamesSender = limit == .source || limit == .processor
      limitSeconds[limit, default: 0] += blamesSender ? min(length, Self.longestSenderLimit.seconds) : length
    }
    guard report.wireRate > 0 else { return }
    if sending != nil { sending = Self.extend(sending, to: now) }
    wireBytes += Double(report.wireRate) * length
    lostBytes += Double(report.wireRate) * length * report.loss
  }

  /// - Parameters:
  ///   - contentBytes: what the receiver has made of the payload.
  ///   - payloadBytes: the size of the chunks and patches.
  package func figures(contentBytes: UInt64, payloadBytes: UInt64, now: Duration) -> ControllerFigures {
    var figures = ControllerFigures(contentBytes: contentBytes, payloadBytes: payloadBytes)
    figures.roundTrip = roundTrip
    guard let session, payloadBytes > 0 else { return figures }
    let patchBytes = Double(payloadBytes) - chunkBytes.values.reduce(0, +)
    figures.hasPatches = patchBytes > 0
    if sizes.largest > 0 { figures.chunkSizes = min(sizes.smallest, sizes.largest)...sizes.largest }
    let time = (figures.hasPatches ? nil : sending) ?? Self.extend(session, to: now)
    let seconds = (time.upperBound - time.lowerBound).seconds
    figures.seconds = seconds
    if lostBytes > wireBytes / 1000 { figures.loss = lostBytes / wireBytes }
    // A sender starts with zstd, also for data that does not shrink.
    let hasShrunk = payloadBytes < contentBytes - contentBytes / 200
    if patchBytes > Double(payloadBytes) / 2 {
      figures.encoding = .patches(levels: patchLevels)
    } else if hasShrunk || !wasUsed(.none) {
      figures.encoding = encoding
    }
    guard seconds >= ControllerFigures.leastSeconds else { return figures }
    let parts = SpeedLimit.Part.allCases.filter {
      limitSeconds[$0, default: 0] >= seconds * Self.leastLimitShare
    }
    figures.limit = parts.max { limitSeconds[$0, default: 0] < limitSeconds[$1, default: 0] }
    figures.advice = advice
    return figures
  }

  private static func extend<Bound>(_ range: ClosedRange<Bound>?, to value: Bound) -> ClosedRange<Bound> {
    min(value, range?.lowerBound ?? value)...max(value, range?.upperBound ?? value)
  }

  private func wasUsed(_ codec: Codec) -> Bool {
    chunkBytes[codec, default: 0] > chunkBytes.values.reduce(0, +) * Self.leastCodecShare
  }

  private var encoding: ControllerFigures.Encoding {
    if wasUsed(.zstd) { return .zstd(levels: levels ?? reportedLevel.map { $0...$0 }) }
    return wasUsed(.snappy) ? .snappy : .plain
  }
}
