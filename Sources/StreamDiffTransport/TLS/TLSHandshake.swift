import StreamDiffCore
import Synchronization

/// How far a client's TLS handshake has come. `TLSConnector` advances it, and any task may read it.
final class TLSHandshake: Sendable {
  enum Outcome: Sendable {
    case established
    /// The server answered with a cleartext HTTP/2 frame, so no certificate was exchanged.
    case cleartext
    case refused(TLSError)
    case broken(String)
    case closed
  }

  private let credentials: TLSCredentials
  private let contexts: TLSContexts
  private let state: AsyncCondition<(isServerTrusted: Bool, outcome: Outcome?)> = AsyncCondition((false, nil))
  private let certificate: Mutex<Certificate?> = Mutex(nil)

  /// - Parameter contexts: the version of the credentials with which the handshake is made.
  init(_ credentials: TLSCredentials, _ contexts: TLSContexts) {
    self.credentials = credentials
    self.contexts = contexts
  }

  var outcome: Outcome? { state.withLock { $0.outcome } }

  /// `nil` until it has been verified.
  var serverCertificate: Certificate? {
    get { certificate.withLock { $0 } }
    set { certificate.withLock { $0 = newValue } }
  }

  /// Notes that this side has accepted the server, and may send.
  func noteTrust() { state.update { $0.isServerTrusted = true } }

  /// Only the first outcome counts.
  func finish(_ outcome: Outcome) { state.update { $0.outcome = $0.outcome ?? outcome } }

  /// - Parameter forAcceptance: whether `established` must also mean that the server has accepted this side.
  func wait(forAcceptance: Bool) async throws -> Outcome {
    try await state.waitUnlessCancelled {
      $0.outcome ?? ($0.isServerTrusted && !forAcceptance ? .established : nil)
    }
  }

  /// The error for a refused handshake.
  /// - Returns: `nil` if the files of the credentials have been replaced, so that another handshake may succeed.
  func explain(_ reason: TLSError, at authority: String) async -> TLSError? {
    // The files may have been replaced since the last poll. A server retries by itself.
    if credentials.purpose == .client { await credentials.reload() }
    guard credentials.contexts === contexts else { return nil }
    // The server's alert does not say that the dates are the cause.
    let own = contexts.chain.first?.timeProblem.map { "; our certificate \($0)" } ?? ""
    return TLSError(
      "TLS with \(authority) failed: \(reason)\(own)", isFromUntrustedPeer: reason.isFromUntrustedPeer)
  }
}
