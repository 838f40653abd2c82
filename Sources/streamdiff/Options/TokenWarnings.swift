import StreamDiffCore
import StreamDiffService
import StreamDiffTransport
import Synchronization

/// Warns of tokens that work, and should be replaced.
enum TokenWarnings {
  /// A command may load its token several times.
  private static let ending = Mutex<Set<AccessToken>>([])

  /// An expired token causes an error instead.
  static func warnIfEnding(_ token: LoadedToken) {
    guard let warning = token.expiryWarning else { return }
    let isNew: Bool = ending.withLock { $0.insert(token.value).inserted }
    if isNew { Output.complain("warning: \(warning)") }
  }

  static func warn(ofWriter name: String, deploying keyspace: KeyspaceName) {
    Output.complain(
      "warning: \(name) can write to the server, and so can anyone who takes it from this machine: "
        + "deploy with a read-only token from `streamdiff invite \(keyspace)`")
  }
}
