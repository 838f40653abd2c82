import Synchronization

/// Certificates that have passed a handshake, by their encoding. In OpenSSL 3, parsing a certificate costs more than verifying
/// it, and thousands of machines with one certificate may reconnect at once. Each handshake still verifies its chain.
final class ParsedCertificates: Sendable {
  private static let capacity: Int = 256

  private let known: Mutex<[[UInt8]: Certificate]> = Mutex([:])

  func certificate(from der: [UInt8]) -> Certificate? { known.withLock { $0[der] } ?? Certificate(der: der) }

  func keep(_ certificate: Certificate, as der: [UInt8]) {
    known.withLock { known in
      if known.count >= Self.capacity { known.removeAll() }
      known[der] = certificate
    }
  }
}
