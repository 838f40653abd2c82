package import StreamDiffCore

/// The line that `invite --member` prints and `init --join` reads.
///
/// It is a token whose certificate has the role `node` and a `MemberName`. Its last address is that of the new member.
package struct MemberCredentials {
  package let token: LoadedToken
  package let certificate: Certificate
  package let name: MemberName

  /// - Throws: if the token is that of a client, or is not valid now.
  package init(_ token: LoadedToken) throws(TLSError) {
    self.token = token
    certificate = try token.validCertificate()
    guard let name = MemberName(certificate.name), token.value.servers.count > 1 else {
      throw TLSError(
        "\(token.place) holds a client's token: give the line from `streamdiff invite --member HOST`")
    }
    self.name = name
  }

  /// - Parameter servers: the addresses of the group, and then that of the new member.
  package init(
    for node: NodeID, hosts: [String], servers: [String], lifetime: Duration,
    signedBy directory: CertificateDirectory
  ) throws(TLSError) {
    var random = SystemRandomNumberGenerator()
    let name = MemberName(node: node, using: &random)
    let (certificate, key) = try directory.sign("\(name)", role: .node, hosts: hosts, lifetime: lifetime)
    let authorities = try directory.authorities().certificates.map(\.der)
    let token = AccessToken(
      servers: servers, certificate: certificate.der, key: key.der, authorities: authorities)
    guard let token else { throw TLSError("there are too many hosts or CAs for one line: remove some") }
    try self.init(LoadedToken(token, from: "the invitation"))
  }

  /// The content of the member's PEM files.
  package func files() throws(TLSError) -> (certificate: [UInt8], key: [UInt8], ca: [UInt8]) {
    let source = try token.currentSource()
    return (source.certificate, source.key, source.ca)
  }

  /// Whether a CA in this PEM file has signed the certificate. Blocks.
  package func isTrusted(byFile path: String) throws(TLSError) -> Bool {
    try Certificate.all(inFile: path).contains(where: certificate.isSigned)
  }
}
