import ArgumentParser
import Glibc
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

struct Login: AsyncParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "login",
    abstract: "Save a token for the commands that take a NAME.",
    discussion: """
      Examples:
        streamdiff login
        ssh deploy.example.com sudo streamdiff invite --operator | streamdiff login

      It reads the token from --token-file, STREAMDIFF_TOKEN, standard input or a prompt, and saves it in \
      ~/.config/streamdiff/token with mode 0600. Every command that is given a NAME or --in NAME uses it, such as \
      `publish`, `status`, `health`, `restore` and `mirror`. Other commands use it with --login. To log out, delete that file.

      \(Exit.table)
      """)

  @Option(help: ArgumentHelp("Read the token from this file.", valueName: "file"), completion: .file())
  var tokenFile: String?
  @Flag(help: "Print the result as one JSON object.") var json = false

  func run() async throws {
    guard let path = TokenInput.loginPath else {
      throw ValidationError("set HOME or XDG_CONFIG_HOME to the absolute path under which the token is saved")
    }
    do {
      let usesVariable = tokenFile == nil && TokenInput.variable != nil
      let token = try usesVariable ? TokenInput.fromVariable() : TokenInput.fromFile(tokenFile ?? "-")
      guard MemberName(try token.validCertificate().name) == nil else {
        throw ClientFailure(
          .refused, "this line invites a member: give it to `streamdiff init --join` on that host")
      }
      try await token.confirm(at: token.addresses())
      try keepTokenOfOtherGroup(at: path, replacedBy: token)
      try token.save(to: path)
      for name in ["STREAMDIFF_SERVER", "STREAMDIFF_REMOTE", "STREAMDIFF_TLS_CA"] where getenv(name) != nil {
        Output.complain("warning: \(name) is set, so commands use the saved token only with --login")
      }
      let certificate = try token.validCertificate()
      let result = JSON.object([
        ("name", .string(certificate.name)), ("servers", .array(token.value.servers.map { .string($0) })),
        ("expires", .string(certificate.expiry)), ("file", .string(path)),
      ])
      Output.print(
        json
          ? result.text
          : "logged in to \(token.value.servers[0]) as \(certificate.name), \(Certificate.validity(until: certificate.expiryTime))\nsaved the token in \(path)"
      )
    } catch {
      throw Exit.because(of: error)
    }
  }

  /// The server stores no token, so the saved one may be the only copy.
  private func keepTokenOfOtherGroup(at path: String, replacedBy token: LoadedToken) throws {
    guard let former = try? LoadedToken(file: path), former.value.authorities != token.value.authorities,
      let name = (try? former.validCertificate()).flatMap({ TokenName($0.name) }),
      let directory = Remotes.directory
    else { return }
    let copy = "\(directory)/\(name).token"
    try former.save(to: copy)
    Output.complain("this replaces \(former.value), which you can still use with --token-file \(copy)")
  }
}

extension LoadedToken {
  /// Writes the token to a file that only its owner can read.
  func save(to path: String, owner: SystemUser? = nil) throws(TLSError) {
    try CredentialFile.createParents(of: path)
    try CredentialFile.replace(
      path, Array("\(value.text)\n".utf8), access: .init(mode: 0o600, user: owner?.id))
  }
}

extension Certificate {
  /// `until 2028-01-02`, with the time if that is less than two days away, or `with no expiry date`.
  static func validity(until expiry: UInt64) -> String {
    guard expiry < noExpiry else { return "with no expiry date" }
    let parts = readable(unixTime: Int64(expiry)).split(separator: "T")
    let isNear = abs(Int(expiry) - Int(currentTime)) < 2 * 86_400
    return "until " + parts.prefix(isNear ? 2 : 1).joined(separator: " ")
  }
}
