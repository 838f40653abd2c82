package import StreamDiffCore
package import StreamDiffTransport

/// How to reach one group or the repositories at one address, as a section of the user's configuration file describes it.
package struct Remote: Equatable, Sendable {
  package let name: String
  package var servers: [ServerAddress] = []
  package var keyspace: KeyspaceName?
  package var zone: ZoneName?
  package var ca: String?
  package var certificate: String?
  package var key: String?
  /// `required`, `optional` or `off`.
  package var tls: String?
  package var allowsCleartext = false
  /// The file of a token, which stands for the TLS files and gives a default for `servers`.
  package var tokenPath: String?
  package private(set) var token: LoadedToken?
  /// Whether no setting has replaced the token's addresses.
  package private(set) var hasServersOfToken = false

  package var repository: RepositorySettings = RepositorySettings()

  package init(name: String) { self.name = name }

  /// Takes the credentials of a token, and its servers unless the remote has its own.
  package mutating func use(_ token: LoadedToken) throws(TLSError) {
    self.token = token
    hasServersOfToken = servers.isEmpty
    if hasServersOfToken { servers = try token.addresses() }
  }
}

extension LoadedToken {
  package func addresses() throws(TLSError) -> [ServerAddress] {
    let addresses = value.servers.compactMap { ServerAddress($0) }
    guard addresses.count == value.servers.count else {
      throw TLSError("\(place) \(AccessToken.Fault.damaged)")
    }
    return addresses
  }
}

/// The user's configuration file.
///
///     [prod]
///     server = db1:7400, db2:7400
///     keyspace = site
///     ca = prod/ca.crt
package struct RemotesFile: Equatable, Sendable {
  private typealias Fault = SettingsLine.Fault

  package struct Problem: Error, CustomStringConvertible {
    /// The first line is 1.
    package let line: Int
    package let detail: String

    package var description: String { "line \(line): \(detail)" }
  }

  /// In the order of the file.
  package private(set) var remotes: [Remote] = []

  /// - Parameters:
  ///   - directory: where relative paths start: the directory of the file.
  ///   - home: what `~/` stands for.
  package init(parsing bytes: [UInt8], directory: String, home: String?) throws(Problem) {
    let lines: [String]
    do { lines = try ConfigurationText.lines(of: bytes) } catch {
      throw Problem(line: error.line, detail: error.detail)
    }
    var headerLines: [String: Int] = [:]
    var settingLines: [String: Int] = [:]
    for (number, text) in zip(1..., lines) {
      do throws(Fault) {
        switch try SettingsLine(text, section: "REMOTE") {
        case nil: break
        case .section(let name):
          guard !name.isEmpty, KeyspaceName(name) != nil else {
            throw Fault("a remote's name is 1 to 128 of A-Z a-z 0-9 . _ -, as in [prod]")
          }
          if let first = headerLines.updateValue(number, forKey: name) {
            throw Fault("[\(name)] is already defined in line \(first)")
          }
          remotes.append(Remote(name: name))
          settingLines = [:]
        case .setting(let name, let value):
          guard !remotes.isEmpty else { throw Fault("start with the name of a remote, as in [prod]") }
          try remotes[remotes.count - 1].set(name, to: value, directory: directory, home: home)
          if let first = settingLines.updateValue(number, forKey: name) {
            throw Fault("\(name) is already set in line \(first)")
          }
        }
      } catch {
        throw Problem(line: number, detail: error.description)
      }
    }
    for remote in remotes {
      guard let fault = remote.fault, let line = headerLines[remote.name] else { continue }
      throw Problem(line: line, detail: "[\(remote.name)] \(fault)")
    }
  }
}

extension Remote {
  private typealias Fault = SettingsLine.Fault

  fileprivate var fault: String? {
    if !repository.isEmpty {
      guard repository.address != nil else { return "needs a line such as repo = s3://BUCKET" }
      var bare = Remote(name: name)
      bare.repository = repository
      return self == bare ? nil : "has a repo, and so takes only sign-key, trust, encrypt-key and header-file"
    }
    if tokenPath != nil {
      return [ca, certificate, key, tls].allSatisfy { $0 == nil }
        ? nil : "has a token, and so takes no ca, cert, key or tls"
    }
    if servers.isEmpty { return "needs a line such as server = HOST:PORT" }
    return (certificate == nil) == (key == nil) ? nil : "must set cert and key together"
  }

  fileprivate mutating func set(_ name: String, to value: String, directory: String, home: String?)
    throws(SettingsLine.Fault)
  {
    guard value.unicodeScalars.first?.properties.isQuotationMark != true else {
      throw Fault("only a pair of straight double quotes may enclose a value")
    }
    guard !AccessToken.appears(in: Array(value.utf8)) else {
      throw Fault("save the token in a file with mode 0600, and write token = PATH")
    }
    switch name {
    case "server": servers = try Self.servers(in: value)
    case "keyspace":
      keyspace = KeyspaceName(value)
      if keyspace == nil { throw Fault("a keyspace name is 1 to 128 of A-Z a-z 0-9 . _ -") }
    case "zone":
      zone = ZoneName(value)
      if zone == nil { throw Fault("a zone's name is \(ZoneName.rule)") }
    case "ca": ca = try Self.path(value, directory: directory, home: home)
    case "cert": certificate = try Self.path(value, directory: directory, home: home)
    case "key": key = try Self.path(value, directory: directory, home: home)
    case "token": tokenPath = try Self.path(value, directory: directory, home: home)
    case "repo":
      let isURL = value.firstRange(of: ":") != nil
      repository.address = isURL ? value : try Self.path(value, directory: directory, home: home)
    case "trust":
      let isKey = value.hasPrefix("ed25519:")
      repository.trust = isKey ? value : try Self.path(value, directory: directory, home: home)
    case "sign-key": repository.signKey = try Self.path(value, directory: directory, home: home)
    case "encrypt-key": repository.encryptKey = try Self.path(value, directory: directory, home: home)
    case "header-file": repository.headerFile = try Self.path(value, directory: directory, home: home)
    case "tls":
      guard value == "off" || TLSFiles.Mode(rawValue: value) != nil else {
        throw Fault("tls is required, optional or off")
      }
      tls = value
    case "insecure":
      guard let isAllowed = Bool(value.lowercased()) else { throw Fault("insecure is true or false") }
      allowsCleartext = isAllowed
    default:
      throw Fault(
        "unknown setting; the settings are server, keyspace, token, ca, cert, key, tls, insecure and zone, "
          + "or repo, sign-key, trust, encrypt-key and header-file")
    }
  }

  private static func servers(in value: String) throws(Fault) -> [ServerAddress] {
    try value.split(separator: ",", omittingEmptySubsequences: false).map { part throws(Fault) in
      let text = ConfigurationText.trimmed(part)
      guard let address = ServerAddress(text), address.port > 0 else {
        throw Fault(ServerAddress.fault(of: text))
      }
      return address
    }
  }

  private static func path(_ value: String, directory: String, home: String?) throws(Fault) -> String {
    if value.hasPrefix("~/") {
      guard let home else { throw Fault("HOME is not set, so write the path without ~") }
      return home + value.dropFirst()
    }
    guard !value.hasPrefix("~"), !value.hasPrefix("$") else {
      throw Fault("only ~/ is expanded; write the full path, or one relative to this file")
    }
    return value.hasPrefix("/") ? value : "\(directory)/\(value)"
  }
}
