import StreamDiffSync
import StreamDiffTransport

/// The content of a `--store-credentials` file.
///
///     password = for any store that has no section
///     [etcd://10.0.0.1:2379,10.0.0.2:2379]
///     user = root
///     password = secret
///     ca = etcd/ca.crt
package struct StoreCredentials: Sendable {
  package struct Login: Equatable, Sendable, CustomStringConvertible {
    package var user: String?
    package var password: String?
    package var ca: String?
    package var certificate: String?
    package var key: String?
    package var allowsCleartext = false

    /// Keeps the password out of any text that a login ends up in.
    package var description: String { "(credentials)" }
  }

  /// Applies to stores without a section.
  package var fallback = Login()
  private var sections: [(address: StoreAddress, login: Login)] = []
  private var allowsCleartext = false

  /// Reads the file, if one is given. Blocks.
  /// - Parameter allowsCleartext: whether unencrypted connections to other machines are allowed for all stores.
  package init(file: String?, allowsCleartext: Bool = false) throws(StoreError) {
    var bytes: [UInt8] = []
    if let file {
      do { bytes = try CredentialFile.read(file) } catch { throw StoreError(.unsuitable, error.description) }
    }
    try self.init(parsing: bytes, path: file ?? "")
    self.allowsCleartext = allowsCleartext
  }

  /// - Throws: `.unsuitable` with the number of the faulty line, but none of its text.
  package init(parsing bytes: [UInt8], path: String) throws(StoreError) {
    let mark: [UInt8] = [0xef, 0xbb, 0xbf]
    let directory = path.lastIndex(of: "/").map { String(path[...$0]) } ?? ""
    let lines = bytes.dropFirst(bytes.starts(with: mark) ? mark.count : 0)
      .split(separator: UInt8(ascii: "\n"), omittingEmptySubsequences: false)
    for (index, line) in lines.enumerated() {
      do { try take(line, directory: directory) } catch {
        throw StoreError(.unsuitable, "\(path), line \(index + 1): \(error)")
      }
    }
    for login in [fallback] + sections.map(\.login) where (login.certificate == nil) != (login.key == nil) {
      throw StoreError(.unsuitable, "\(path): cert and key must be set together")
    }
  }

  /// A section applies only if it lists every endpoint of the address, so that its password goes to no other host.
  package func login(for address: StoreAddress) -> Login {
    let section = sections.first {
      $0.address.kind == address.kind && Set($0.address.endpoints).isSuperset(of: address.endpoints)
        && (address.usesTLS || !$0.address.usesTLS || $0.login.ca != nil)
    }
    var login = section?.login ?? fallback
    if allowsCleartext { login.allowsCleartext = true }
    return login
  }

  private mutating func take(_ bytes: ArraySlice<UInt8>, directory: String) throws(StoreError) {
    let line = try Self.trimmed(bytes)
    guard !line.isEmpty, !line.hasPrefix("#") else { return }
    if line.hasPrefix("["), line.hasSuffix("]") {
      return sections.append((try StoreAddress(String(line.dropFirst().dropLast())), Login()))
    }
    guard let equals = bytes.firstIndex(of: UInt8(ascii: "=")) else {
      throw StoreError(.unsuitable, "expected NAME = VALUE or [STORE]")
    }
    var value = try Self.trimmed(bytes[(equals + 1)...])
    if value.count >= 2, value.hasPrefix("\""), value.hasSuffix("\"") {
      value = String(value.dropFirst().dropLast())
    }
    guard !value.isEmpty else { throw StoreError(.unsuitable, "the value is empty") }
    let path = value.hasPrefix("/") ? value : directory + value
    var login = sections.last?.login ?? fallback
    switch try Self.trimmed(bytes[..<equals]) {
    case "user": login.user = value
    case "password": login.password = value
    case "ca": login.ca = path
    case "cert": login.certificate = path
    case "key": login.key = path
    case "insecure" where Bool(value) != nil: login.allowsCleartext = value == "true"
    default:
      throw StoreError(
        .unsuitable, "the settings are user, password, ca, cert, key and insecure (true or false)")
    }
    if sections.isEmpty { fallback = login } else { sections[sections.count - 1].login = login }
  }

  private static func trimmed(_ bytes: ArraySlice<UInt8>) throws(StoreError) -> String {
    var bytes = bytes.drop { $0 <= 0x20 }
    while let last = bytes.last, last <= 0x20 { bytes.removeLast() }
    guard let text = String(validating: bytes, as: UTF8.self) else {
      throw StoreError(.unsuitable, "the text is not UTF-8")
    }
    return text
  }
}
