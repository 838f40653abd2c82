import ArgumentParser
import Glibc
import StreamDiffService
import StreamDiffTransport

/// The TLS options of `serve` and of every client command. A flag takes precedence over a remote, and that over the
/// environment.
struct TLSOptions: ParsableArguments {
  @Option(help: ArgumentHelp("Certificate to present (PEM). Also STREAMDIFF_TLS_CERT.", valueName: "file"))
  var tlsCert: String?

  @Option(help: ArgumentHelp("Private key of the certificate. Also STREAMDIFF_TLS_KEY.", valueName: "file"))
  var tlsKey: String?

  @Option(help: ArgumentHelp("CAs that verify the other side. Also STREAMDIFF_TLS_CA.", valueName: "file"))
  var tlsCa: String?

  @Option(
    help: ArgumentHelp(
      """
      `required` is the default when TLS files are given. `optional` also allows cleartext, while a group moves to \
      TLS. `off` ignores the files. Also STREAMDIFF_TLS.
      """, valueName: "mode"))
  var tls: String?

  /// Whether the flags ask for other files or another mode than a token has.
  var overridesToken: Bool { (tlsCert ?? tlsKey ?? tlsCa) != nil || (tls ?? "required") != "required" }

  /// - Returns: `nil` for cleartext.
  func files(remote: Remote? = nil) throws(ValidationError) -> TLSFiles? {
    if let token = remote?.token, !overridesToken { return token.files }
    let remoteHasFiles = (remote?.ca ?? remote?.certificate) != nil
    let name = tls ?? remote?.tls ?? (remoteHasFiles ? nil : Self.variable("STREAMDIFF_TLS"))
    guard name != "off" else {
      guard tls != nil || (tlsCert ?? tlsKey ?? tlsCa) == nil else {
        throw ValidationError(
          remote?.tls == nil
            ? "STREAMDIFF_TLS=off contradicts the TLS flags: unset it, or add --tls required"
            : "the remote's tls = off contradicts the TLS flags: add --tls required")
      }
      return nil
    }
    guard let mode = TLSFiles.Mode(rawValue: name ?? "required") else {
      throw ValidationError("--tls \(name ?? ""): choose required, optional or off")
    }
    let certificate = tlsCert ?? remote?.certificate ?? Self.variable("STREAMDIFF_TLS_CERT")
    let key = tlsKey ?? remote?.key ?? Self.variable("STREAMDIFF_TLS_KEY")
    guard (certificate == nil) == (key == nil) else {
      throw ValidationError("--tls-cert and --tls-key must be given together")
    }
    guard let ca = tlsCa ?? remote?.ca ?? Self.variable("STREAMDIFF_TLS_CA") else {
      if name == nil, certificate == nil { return nil }
      throw ValidationError(
        "TLS needs --tls-ca to verify the other side; `streamdiff certs` creates the files")
    }
    return TLSFiles(certificate: certificate, key: key, ca: ca, mode: mode)
  }

  /// The files of a server, which must have a certificate.
  func serverFiles(roles: String?, setup: ServerSetup?) throws(ValidationError) -> TLSFiles? {
    guard var files = try files(remote: setup?.credentials) else {
      guard roles == nil else { throw ValidationError("--roles needs --tls-cert, --tls-key and --tls-ca") }
      return nil
    }
    guard files.certificate != nil else {
      throw ValidationError("a TLS server needs --tls-cert and --tls-key")
    }
    files.roles = roles ?? setup?.rolesPath
    return files
  }

  private static func variable(_ name: String) -> String? {
    getenv(name).map { String(cString: $0) }.flatMap { $0.isEmpty ? nil : $0 }
  }
}
