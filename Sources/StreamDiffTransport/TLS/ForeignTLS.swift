import Glibc
import NIOCore
import NIOSSL
import StreamDiffCore
import Synchronization

/// TLS for one connection to a server that is not StreamDiff. It allows TLS 1.2, and knows no roles.
package final class ForeignTLS: Sendable {
  private static var systemAuthorities: String {
    SystemAuthorities.files.first { access($0, F_OK) == 0 } ?? SystemAuthorities.debian
  }

  private let context: NIOSSLContext
  private let authorities: TrustedAuthorities
  private let firstRefusal = Mutex<TLSError?>(nil)

  /// Reads the PEM files. Blocks.
  /// - Parameter ca: `nil` for the system's CAs.
  package init(ca: String?, certificate: String?, key: String?, usesHTTP2: Bool) throws {
    let files = TLSFiles(certificate: certificate, key: key, ca: ca ?? Self.systemAuthorities)
    let contexts = try TLSContexts(TLSContexts.Source(reading: files), files: files, purpose: .client) {
      $0.minimumTLSVersion = .tlsv12
      if !usesHTTP2 { $0.applicationProtocols = [] }
    }
    context = contexts.context
    authorities = contexts.authorities
  }

  /// Why one side refused the other, if that is what ended the connection.
  package var refusal: TLSError? { firstRefusal.withLock { $0 } }

  /// Adds the TLS handlers to the end of the pipeline.
  func install(on channel: any Channel, host: String) throws {
    let handler = try NIOSSLClientHandler(
      context: context, serverHostname: IPAddress(host.prefix { $0 != "%" }) == nil ? host : nil,
      customVerificationCallback: { [self] presented, result in
        do throws(TLSError) {
          _ = try authorities.verify(presented, host: host)
          result.succeed(.certificateVerified)
        } catch {
          record(error)
          result.succeed(.failed)
        }
      })
    try channel.pipeline.syncOperations.addHandlers([handler, RefusalRecorder(self)])
  }

  private func record(_ refusal: TLSError) { firstRefusal.withLock { $0 = $0 ?? refusal } }

  private final class RefusalRecorder: ChannelInboundHandler {
    typealias InboundIn = ByteBuffer

    private let tls: ForeignTLS

    init(_ tls: ForeignTLS) { self.tls = tls }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
      // The general explanations of these two alerts name flags and versions that do not apply here.
      if ["ALERT_CERTIFICATE_REQUIRED", "ALERT_HANDSHAKE_FAILURE"].contains(where: { "\(error)".contains($0) }
      ) {
        tls.record(TLSError("it refused the handshake; it may require a client certificate"))
      } else if let refusal = TLSError(explaining: error) {
        tls.record(refusal)
      }
      context.fireErrorCaught(error)
    }
  }
}
