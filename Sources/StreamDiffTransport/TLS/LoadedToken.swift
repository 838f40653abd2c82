package import StreamDiffCore

/// A token, and the place from which it came.
package struct LoadedToken: Hashable, Sendable {
  package let value: AccessToken
  /// The path of the token's file, or what messages call any other place.
  package let place: String
  /// A client watches a file, and takes a new token from it while it runs.
  package let isFile: Bool

  package init(_ value: AccessToken, from place: String, isFile: Bool = false) {
    self.value = value
    self.place = place
    self.isFile = isFile
  }

  package init(in text: [UInt8], from place: String, isFile: Bool = false) throws(TLSError) {
    do { self.init(try AccessToken(in: text), from: place, isFile: isFile) } catch {
      throw TLSError("\(place) \(error)")
    }
  }

  /// Reads a regular file. Blocks.
  package init(file path: String) throws(TLSError) {
    try self.init(in: try CredentialFile.read(path), from: path, isFile: true)
  }

  /// The token in the form that a client takes. Its place stands for each of the three files.
  package var files: TLSFiles {
    var files = TLSFiles(certificate: place, key: place, ca: place)
    files.token = self
    return files
  }

  /// - Throws: if the certificate is damaged, has expired or is not valid yet.
  package func validCertificate() throws(TLSError) -> Certificate {
    guard let certificate = Certificate(der: value.certificate) else { throw damage }
    guard let problem = certificate.timeProblem else { return certificate }
    let remedy =
      certificate.secondsLeft < 0
      ? "get a new one from `streamdiff invite` on the server" : "correct the clock of this machine"
    throw TLSError("the token from \(place) \(problem): \(remedy)")
  }

  /// Converts the token to PEM, after reading its file again if it has one. Blocks.
  func currentSource() throws(TLSError) -> TLSContexts.Source {
    let current = isFile ? try LoadedToken(file: place) : self
    // A client keeps its addresses, and the servers there would refuse the token of another group.
    guard
      current.value.servers.contains(where: value.servers.contains)
        || current.value.authorities == value.authorities
    else {
      throw TLSError("\(place) now holds \(current.value): restart the command to use it")
    }
    let authorities = current.value.authorities.compactMap(Certificate.init(der:))
    guard authorities.count == current.value.authorities.count, let key = PrivateKey(der: current.value.key)
    else {
      throw damage
    }
    return TLSContexts.Source(
      certificate: try current.validCertificate().pem, key: key.pem, ca: authorities.flatMap(\.pem))
  }

  private var damage: TLSError { TLSError("\(place) \(AccessToken.Fault.damaged)") }
}
