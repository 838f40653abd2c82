/// Finds what limits a session's speed at present: where most of the sending task's time goes.
public struct SpeedLimit: Sendable {
  /// The raw values, plus one, are those of `AdaptationReport.limit` on the wire.
  package enum Part: Int, CaseIterable, Sendable {
    /// Finding what differs, and reading it.
    case source
    /// Encoding, and everything that shares the processor with it.
    case processor
    case network
    /// `--rate-max`, or the node while other writes wait for the disk.
    case rate
    /// Applying what was sent.
    case receiver
    /// The HTTP/2 window of the receiver, or of a proxy.
    case window

    func subject(given advice: Set<LinkAdvice>) -> String {
      switch self {
      case .source: "finding and reading what to send"
      case .processor: "the sender's processor"
      case .network: "the network"
      case .rate: "the allowed sending rate"
      case .receiver: "the receiver"
      // A full socket buffer looks the same to the sender.
      case .window where advice.contains(.buffers): "a socket buffer"
      case .window: "the receiver's flow-control window"
      }
    }
  }

  /// Share of the time from which a part is the limit. Between this and its complement the former one stays.
  private static let most = 0.6
  /// Time before which nothing is known.
  private static let start = 0.02
  /// Any seal may take so long beyond its round trip.
  private static let usualSealTime: Duration = .milliseconds(500)
  /// Unacknowledged bytes that heartbeats and reports can explain.
  private static let controlBytes: UInt64 = 2048

  package private(set) var part: Part?
  /// One line for a person; `nil` while it is unknown.
  public var text: String? { text(given: []) }
  private var shares = Array(repeating: DecayingAverage(), count: Part.allCases.count)
  private var seconds = 0.0
  private var sealWait: Duration = .zero

  package func text(given advice: Set<LinkAdvice>) -> String? {
    part.map { "\($0.subject(given: advice)) is the limit" }
  }

  /// - Parameter length: the interval's.
  mutating func update(
    _ observation: Observation, _ path: LinkEstimate, over length: Duration, awaitsSeal: Bool
  ) {
    let isRelayed = path.reliesOnReceiver && path.isFullBeyondSocket
    sealWait = awaitsSeal ? sealWait + length : .zero
    if let link = observation.link, sealWait > link.minRTT + Self.usualSealTime {
      // The queues of the network, a relay or the receiver may hold the whole transfer.
      let written = link.bytesSent &- link.bytesRetransmitted &+ link.bytesNotSent
      let isTravelling =
        written > link.bytesAcknowledged &+ Self.controlBytes || isRelayed && part == .network
      part = isTravelling ? .network : .receiver
      return
    }
    var observation = observation
    if observation.chunks == 0, observation.sendWait + observation.creditWait == .zero,
      observation.link?.bytesNotSent ?? 0 > 0
    {
      // The last chunks wait in the socket, which takes long on a slow link.
      (observation.sendWait, observation.sourceWait) = (length, .zero)
    }
    let blocked = observation.sendWait + observation.creditWait
    // Between two patches, and when the last one is sent, nothing has a speed.
    guard observation.chunks > 0 || blocked > .zero else { return }
    let waits = observation.sourceWait + blocked
    add(observation.sourceWait, to: .source, length)
    add(max(.zero, length - waits), to: .processor, length)
    let hasArrived = observation.link?.hasAllArrived == true && !isRelayed
    add(observation.rateWait, to: .rate, length)
    // A connection that takes nothing, although its socket has sent everything, lacks flow-control credit.
    let isSocketEmpty = observation.link?.bytesNotSent == 0 && !hasArrived && !isRelayed
    let windowWait = isSocketEmpty ? max(.zero, observation.sendWait - observation.rateWait) : .zero
    add(windowWait, to: .window, length)
    add(hasArrived ? .zero : max(.zero, blocked - observation.rateWait - windowWait), to: .network, length)
    add(hasArrived ? observation.receiverWait : .zero, to: .receiver, length)
    seconds += length.seconds
    guard seconds >= Self.start else { return }
    part = Part.allCases.first { shares[$0.rawValue].value >= Self.most } ?? part
  }

  private mutating func add(_ time: Duration, to part: Part, _ length: Duration) {
    shares[part.rawValue].add(min(time, length), over: length)
  }
}
