import StreamDiffCore
import StreamDiffTransport
import Synchronization

/// Warns of tokens that work, and should be replaced.
enum TokenWarnings {
  /// A command may load its token several times.
  private static let ending = Mutex<Set<String>>([])

  /// An expired token causes an error instead.
  static func warnIfEnding(_ token: LoadedToken) {
    guard let certificate = try? token.validCertificate(), certificate.lifetime.isEnding else { return }
    let isNew: Bool = ending.withLock { $0.insert(certificate.name).inserted }
    guard isNew else { return }
    Output.complain(
      "warning: the token from \(token.place) expires at \(certificate.expiry): "
        + "get a new one from `streamdiff invite` on the server")
  }

  static func warn(ofWriter name: String, deploying keyspace: KeyspaceName) {
    Output.complain(
      "warning: \(name) can write to the server, and so can anyone who takes it from this machine: "
        + "deploy with a read-only token from `streamdiff invite \(keyspace)`")
  }
}
