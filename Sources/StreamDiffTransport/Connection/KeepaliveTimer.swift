public import NIOCore
import StreamDiffCore

/// Decides when a quiet connection is probed with a PING, and when it is closed: without a preface, idle, blocked or
/// without a response. Pure: time is an argument and never moves back.
public struct KeepaliveTimer: Sendable {
  public enum Action: Hashable, Sendable {
    case ping
    case close(Reason)
  }
  public enum Reason: String, Hashable, Sendable {
    case noPreface = "no HTTP/2 preface in time"
    case idle = "idle for too long"
    case unacknowledged = "a keepalive PING was not acknowledged"
    case blocked = "the peer sends and does not read"
  }

  package var limits: RPCLimits
  /// Whether a connection without calls is pinged as well: servers do, to find dead peers.
  private let pingsWithoutCalls: Bool
  private let opened: NIODeadline
  private var isEstablished = false
  private var lastReceived: NIODeadline
  private var pingSent: NIODeadline?
  /// The bytes that the peer had acknowledged when the PING last waited behind unsent data.
  private var acknowledgedBeforePing: UInt64?
  /// The time since when the socket has taken nothing, and the bytes that wait for it.
  private var blocked: (since: NIODeadline, bytes: Int)?
  /// The time when the last call ended, while none is open.
  private var idleSince: NIODeadline?
  /// Delays PINGs beyond `RPCLimits.keepaliveInterval`.
  package var expectedSilence = TimeAmount.zero
  /// Limits `expectedSilence`: a call beside a quiet watch must not wait minutes for a peer that is gone.
  package var hasSeveralCalls: Bool = false
  /// The kernel's round trip. It extends `RPCLimits.keepaliveTimeout`, because a PING or its answer may have to be sent again.
  package var roundTrip: TimeAmount = .zero

  private var timeout: TimeAmount { limits.keepaliveTimeout + min(roundTrip * 4, .seconds(20)) }

  private static let longestBusySilence: TimeAmount = TimeAmount(WatchPace.silence(at: CrowdInterval.longest))

  private var interval: TimeAmount {
    max(
      limits.keepaliveInterval,
      hasSeveralCalls ? min(expectedSilence, Self.longestBusySilence) : expectedSilence)
  }

  public init(limits: RPCLimits, pingsWithoutCalls: Bool, now: NIODeadline) {
    self.limits = limits
    self.pingsWithoutCalls = pingsWithoutCalls
    opened = now
    lastReceived = now
    idleSince = now
  }

  /// The peer has shown that it speaks HTTP/2.
  public mutating func established() { isEstablished = true }

  public mutating func received(now: NIODeadline) {
    lastReceived = now
    pingSent = nil
    acknowledgedBeforePing = nil
  }

  /// Restarts the timeout of a PING while the data before it is still arriving, which takes long on a slow link.
  /// - Parameters:
  ///   - acknowledged: all bytes that the peer's TCP has acknowledged.
  ///   - hasUnsent: whether the socket holds bytes that it has not sent yet.
  package mutating func socket(acknowledged: UInt64, hasUnsent: Bool, now: NIODeadline) {
    guard isAwaitingAnswer else { return }
    if let before = acknowledgedBeforePing, acknowledged > before { pingSent = now }
    acknowledgedBeforePing = hasUnsent ? acknowledged : nil
  }

  var isAwaitingAnswer: Bool { pingSent != nil }

  public mutating func callsOpen(_ isAnyOpen: Bool, now: NIODeadline) {
    if isAnyOpen {
      if idleSince != nil, !pingsWithoutCalls { lastReceived = max(lastReceived, now) }
      idleSince = nil
    } else if idleSince == nil {
      idleSince = now
    }
  }

  /// - Parameter unwritten: bytes that wait for the socket; 0 while it takes everything.
  public mutating func output(unwritten: Int, now: NIODeadline) {
    if unwritten == 0 {
      blocked = nil
    } else if blocked?.bytes != unwritten {
      blocked = (now, unwritten)
    }
  }

  /// When `tick` has to be called next, if nothing arrives before.
  public var due: NIODeadline {
    var due = NIODeadline.distantFuture
    if !isEstablished { due = min(due, opened + limits.prefaceTimeout) }
    if let idleSince { due = min(due, idleSince + limits.idleTimeout) }
    if let blocked { due = min(due, blocked.since + limits.blockedTimeout) }
    if let pingSent {
      due = min(due, pingSent + timeout)
    } else if isEstablished, pingsWithoutCalls || idleSince == nil {
      due = min(due, lastReceived + interval)
    }
    return due
  }

  public mutating func tick(now: NIODeadline) -> Action? {
    if !isEstablished, now >= opened + limits.prefaceTimeout { return .close(.noPreface) }
    if let idleSince, now >= idleSince + limits.idleTimeout { return .close(.idle) }
    if let blocked, now >= blocked.since + limits.blockedTimeout { return .close(.blocked) }
    if let pingSent {
      return now >= pingSent + timeout ? .close(.unacknowledged) : nil
    }
    guard isEstablished, pingsWithoutCalls || idleSince == nil else { return nil }
    guard now >= lastReceived + interval else { return nil }
    pingSent = now
    return .ping
  }
}
