import CLinux
import Glibc
import NIOCore
import StreamDiffCore

/// Runs a `ConnectionController` while its connection sends bulk data, and applies the decisions to the socket.
struct ConnectionSteering {
  /// Settings in force that do not leave the congestion control to the connection.
  var congestionHolds: Int = 0
  var isBBRRefused: Bool = false
  var onAdvice: (@Sendable (LinkAdvice) -> Void)?
  var pressure: (@Sendable () -> ReplicationPressure)?
  /// All advice since the connection was last idle. The hosts may be set up differently for its next transfer.
  fileprivate(set) var advice: Set<LinkAdvice> = []
  /// Bytes sent since the last sample.
  fileprivate var newBytes: Int = 0
  fileprivate var isSampling: Bool = false
  fileprivate var isLocal: Bool = false
  fileprivate var isBulk: Bool = false
  fileprivate var controller: ConnectionController?
  fileprivate var pacingRate: Double?
}

extension HTTP2Connection {
  func steer(afterSending bytes: Int) {
    guard !steering.isLocal else { return }
    steering.newBytes += bytes
    guard !steering.isSampling, steering.newBytes >= ConnectionController.bulkBytes else { return }
    steering.isSampling = true
    scheduleSample()
  }

  /// - Returns: the errno of a refusal, or 0; `nil` if the connection is over.
  func use(_ congestion: CongestionControl) -> CInt? {
    let failure = withSocket { streamdiff_set_congestion($0, congestion.rawValue) == 0 ? 0 : errno }
    if congestion == .bbr, let failure { steering.isBBRRefused = failure != 0 }
    if !steering.isBBRRefused { steering.advice.remove(.bbr) }
    return failure
  }

  var socketSample: SocketSample? {
    var sample = withSocket { SocketSample(ofSocket: $0) } ?? nil
    sample?.isBlocked = channel?.isWritable == false
    return sample
  }

  private func scheduleSample() {
    queue.loop.assumeIsolated().scheduleTask(in: TimeAmount(ConnectionController.interval)) { [weak self] in
      self?.steer()
    }
  }

  private func steer() {
    let hasSent = exchange(&steering.newBytes, with: 0) > 0
    let sample = socketSample
    steering.isLocal = sample?.isLocal ?? true
    guard let sample, !sample.isLocal, hasSent || !sample.isIdle else {
      steering.isSampling = false
      steering.controller = nil
      steering.advice = []
      return pace(at: nil)
    }
    if !exchange(&steering.isBulk, with: true) { becameBulk() }
    var controller = steering.controller.take() ?? ConnectionController()
    let decision = controller.receive(
      sample, isBBRRefused: steering.isBBRRefused, pressure: steering.pressure?() ?? .low, now: .uptime)
    steering.controller = controller
    if decision.restartsBBR { restartBBR() }
    if let congestion = decision.congestion, steering.congestionHolds == 0 { _ = use(congestion) }
    pace(at: decision.pacingRate)
    for advice in decision.advice where steering.advice.insert(advice).inserted { steering.onAdvice?(advice) }
    scheduleSample()
  }

  /// The kernel resets an algorithm only when the socket changes to it from another one. Every host allows Reno.
  private func restartBBR() {
    guard Self.mayChooseBBR else { return }
    _ = withSocket { streamdiff_set_congestion($0, "reno") }
    _ = use(.bbr)
  }

  /// A route can give BBR to the socket of a process that may not choose it, and so could not return to it.
  private static var mayChooseBBR: Bool {
    let trial = Glibc.socket(AF_INET, CInt(SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue), 0)
    guard trial >= 0 else { return false }
    defer { _ = Glibc.close(trial) }
    return streamdiff_set_congestion(trial, CongestionControl.bbr.rawValue) == 0
  }

  private func pace(at rate: Double?) {
    guard rate != steering.pacingRate else { return }
    steering.pacingRate = rate
    let limit = rate.map { UInt32(min($0, Double(UInt32.max))) } ?? .max
    _ = withSocket { streamdiff_set_max_pacing_rate($0, limit) }
  }
}

extension SocketSample {
  fileprivate init?(ofSocket socket: CInt) {
    var info = streamdiff_tcp_info()
    guard streamdiff_tcp_info(socket, &info) == 0 else { return nil }
    self.init()
    link = LinkSample(info, ofSocket: socket)
    segmentBytes = Int(info.snd_mss)
    // The kernel's `tcp_packets_in_flight`.
    segmentsInFlight = max(0, Int(info.unacked) - Int(info.sacked) - Int(info.lost) + Int(info.retrans))
    segmentsUnacknowledged = Int(info.unacked)
    segmentsDelivered = info.delivered
    bufferLimited = .microseconds(info.sndbuf_limited &+ info.rwnd_limited)
    var bbr = streamdiff_bbr_info()
    if link.congestion == .bbr, streamdiff_bbr_info(socket, &bbr) == 0 {
      bbrPhase = BBRPhase(pacingGain: bbr.pacing_gain, windowGain: bbr.cwnd_gain)
    }
  }
}

extension Duration {
  package static var uptime: Duration { .nanoseconds(NIODeadline.now().uptimeNanoseconds) }
}
