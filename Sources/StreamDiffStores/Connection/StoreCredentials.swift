import StreamDiffCore
import StreamDiffFiles
import StreamDiffTransport

/// The content of a `--store-credentials` file.
///
///     password = for any store that has no section
///     [etcd://10.0.0.1:2379,10.0.0.2:2379]
///     user = root
///     password = secret
///     ca = etcd/ca.crt
///
/// A section applies if it lists every endpoint of the address, and the same Sentinel service. One without a database
/// covers the databases that have no section. Paths are relative to the file. A migration's leader reads the file again
/// whenever it claims the store.
package struct StoreCredentials: Sendable {
  package struct Login: Equatable, Sendable, CustomStringConvertible {
    package var user: String?
    package var password: String?
    package var sentinelUser: String?
    package var sentinelPassword: String?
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
    let directory = BytePath(path).parentText ?? ""
    let lines: [String]
    do { lines = try ConfigurationText.lines(of: bytes) } catch {
      throw StoreError(.unsuitable, "\(path), \(error)")
    }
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
  /// A section without a database also applies to the databases that have no section.
  package func login(for address: StoreAddress) -> Login {
    let candidates = sections.filter {
      $0.address.kind == address.kind && $0.address.service == address.service
        && Set($0.address.endpoints).isSuperset(of: address.endpoints)
        && (address.usesTLS || !$0.address.usesTLS || $0.login.ca != nil)
    }
    let section =
      candidates.first { $0.address.database == address.database }
      ?? candidates.first { $0.address.database == 0 }
    var login = section?.login ?? fallback
    if allowsCleartext { login.allowsCleartext = true }
    return login
  }

  private mutating func take(_ line: String, directory: String) throws(StoreError) {
    let parsed: SettingsLine?
    do { parsed = try SettingsLine(line, section: "STORE") } catch {
      throw StoreError(.unsuitable, error.description)
    }
    if case .section(let text) = parsed {
      let address = try StoreAddress(text)
      guard !sections.contains(where: { $0.address == address }) else {
        throw StoreError(
          .unsuitable, "an earlier section has the same address, so this one would never apply")
      }
      return sections.append((address, Login()))
    }
    guard case .setting(let name, let value) = parsed else { return }
    let path = value.hasPrefix("/") ? value : directory + value
    var login = sections.last?.login ?? fallback
    switch name {
    case "user": login.user = value
    case "password": login.password = value
    case "sentinel-user": login.sentinelUser = value
    case "sentinel-password": login.sentinelPassword = value
    case "ca": login.ca = path
    case "cert": login.certificate = path
    case "key": login.key = path
    case "insecure" where Bool(value.lowercased()) != nil:
      login.allowsCleartext = value.lowercased() == "true"
    default:
      throw StoreError(
        .unsuitable,
        "the settings are user, password, ca, cert, key and insecure (true or false), sentinel-user and sentinel-password"
      )
    }
    if sections.isEmpty { fallback = login } else { sections[sections.count - 1].login = login }
  }
}
