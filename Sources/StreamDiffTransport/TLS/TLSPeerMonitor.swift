import NIOCore
import NIOSSL
import NIOTLS
import StreamDiffCore

/// Stands between TLS and HTTP/2. It identifies the peer after the handshake, and checks the peer again after each
/// reload and when its certificate expires.
final class TLSPeerMonitor: ChannelInboundHandler {
  typealias InboundIn = ByteBuffer
  typealias InboundOut = ByteBuffer

  enum Event {
    /// Sent after the handshake, and after each later check that the peer passes.
    case accepted(Caller)
    /// The first decrypted bytes have arrived, so the peer has accepted this side too.
    case confirmed
    /// One side does not accept the other, or no longer does. No event or data follows.
    case refused(TLSError)
  }

  /// Timers use the monotonic clock and certificates the wall clock, which can jump.
  private static let longestCheckInterval = 600

  private let credentials: TLSCredentials
  private let purpose: Certificate.Purpose
  /// The CAs against which the peer was last verified.
  private var verifiedBy: TrustedAuthorities
  /// The certificate of the token with which this side has connected; `nil` without a token.
  private let ownToken: Certificate?
  private var caller: Caller?
  private var timer: Scheduled<Void>?
  private var hasData = false
  private var onEvent: ((Event) -> Void)?
  /// The peer's verified certificate, then its intermediates. A resumed session has only the first.
  var chain: [Certificate] = []
  private var verificationFailure: TLSError?

  /// - Parameters:
  ///   - contexts: the version with which the handshake is made.
  ///   - purpose: the peer's side of the connection.
  init(
    _ credentials: TLSCredentials, _ contexts: TLSContexts, peerIs purpose: Certificate.Purpose,
    onEvent: @escaping (Event) -> Void
  ) {
    self.credentials = credentials
    self.purpose = purpose
    self.onEvent = onEvent
    ownToken = credentials.files.token == nil ? nil : contexts.chain.first
    verifiedBy = contexts.authorities
  }

  /// Records the verdict on a client's certificate. A refusal is reported when the handshake has sent its alert.
  func verified(_ result: Result<[Certificate], TLSError>) {
    switch result {
    case .success(let verified): chain = verified
    case .failure(let reason): verificationFailure = reason
    }
  }

  func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
    guard case TLSUserEvent.handshakeCompleted(let negotiated) = event else {
      return context.fireUserInboundEventTriggered(event)
    }
    guard onEvent != nil else { return }
    guard negotiated == TLSContexts.applicationProtocol else {
      return refuse(TLSError("it does not offer HTTP/2 (ALPN h2)"))
    }
    if chain.isEmpty, let der = try? context.pipeline.syncOperations.nioSSL_peerCertificate()?.toDERBytes(),
      let certificate = Certificate(der: der)
    {
      chain = [certificate]
    }
    let loop = context.eventLoop
    let bound = NIOLoopBound(self, eventLoop: loop)
    credentials.setObserver(ObjectIdentifier(self)) { loop.execute { bound.value.check(on: loop) } }
    check(on: loop)
  }

  private func check(on loop: any EventLoop) {
    guard let onEvent else { return }
    guard let certificate = chain.first else { return refuse(TLSError("its certificate cannot be read")) }
    let contexts = credentials.contexts
    // Unlike a renewed certificate, a new token has another name, and the old one may already be revoked.
    if let ownToken, ownToken != contexts.chain.first {
      return refuse(TLSError("connecting again with the new token"))
    }
    // A resumed session skips verification, so the dates are checked even right after a handshake.
    var problem = certificate.timeProblem
    if !contexts.authorities.covers(verifiedBy) {
      // A resumed session whose intermediate CA is unknown here is closed, and the next handshake decides.
      problem = contexts.authorities.problem(with: chain + contexts.chain.dropFirst(), for: purpose)
      verifiedBy = contexts.authorities
    }
    if let problem { return refuse(TLSError("the certificate of \(certificate.name) \(problem)")) }
    let identity = caller?.identity ?? verifiedBy.identity(of: certificate)
    // A barred server is judged by its hello, because an operator may add it again.
    let key = purpose == .client ? caller?.key ?? certificate.keyID : nil
    let current = credentials.caller(identity, key: key)
    // Open streams were authorized with the earlier rights.
    if purpose == .client, let caller, !current.covers(caller) {
      return refuse(TLSError(current.revocation ?? "\(current) has lost a role"))
    }
    // Raft messages and repairs also flow from the side that accepted the connection.
    if purpose == .server, credentials.purpose == .server, !current.rights.allows(Permission(.node)) {
      return refuse(TLSError("\(current) needs the role node"))
    }
    caller = current
    // A reload keeps the timer, because cancelling one searches all timers of the loop.
    if timer == nil {
      let seconds = min(certificate.secondsLeft + 1, Self.longestCheckInterval)
      timer = loop.assumeIsolated().scheduleTask(in: .seconds(Int64(seconds))) { [weak self] in
        self?.timer = nil
        self?.check(on: loop)
      }
    }
    onEvent(.accepted(current))
  }

  func refuse(_ reason: TLSError) { onEvent.take()?(.refused(reason)) }

  func channelRead(context: ChannelHandlerContext, data: NIOAny) {
    guard let onEvent, caller != nil else { return }
    if !exchange(&hasData, with: true) { onEvent(.confirmed) }
    // The TLS handler reuses one large buffer. A queued message that was a slice of it would keep all of it alive, so a few
    // bytes are copied.
    let bytes = unwrapInboundIn(data)
    guard bytes.readableBytes < bytes.storageCapacity / 4 else { return context.fireChannelRead(data) }
    context.fireChannelRead(wrapInboundOut(ByteBuffer(bytes: bytes.readableBytesView)))
  }

  func errorCaught(context: ChannelHandlerContext, error: any Error) {
    // The channel becomes inactive next, as it does for cleartext.
    if case NIOSSLError.uncleanShutdown = error { return }
    if !hasData, let reason = verificationFailure ?? TLSError(explaining: error) { refuse(reason) }
    context.fireErrorCaught(error)
  }

  func handlerRemoved(context: ChannelHandlerContext) {
    onEvent = nil
    timer?.cancel()
    credentials.setObserver(ObjectIdentifier(self), nil)
  }
}
