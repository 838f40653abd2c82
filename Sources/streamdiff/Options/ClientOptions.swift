import ArgumentParser
import Glibc
import StreamDiffCore
import StreamDiffService

/// Options of every client command: which servers, and how results are printed.
struct ServerOptions: ParsableArguments {
  @Option(
    name: .long,
    help: ArgumentHelp(
      "Servers, tried in order until one responds. Any member finds the leader. Also STREAMDIFF_SERVER.",
      valueName: "host:port,…"))
  var server: String?

  @Option(
    help: ArgumentHelp(
      "Take servers, TLS files and a default keyspace from [NAME] in ~/.config/streamdiff/config. Also STREAMDIFF_REMOTE.",
      valueName: "name"))
  var remote: String?

  @Option(
    help: ArgumentHelp(
      "Use the token in this file, or - for standard input. STREAMDIFF_TOKEN may hold one too.",
      valueName: "file"),
    completion: .file())
  var tokenFile: String?

  @Flag(help: "Use the token that `streamdiff login` has saved.") var login = false

  @Option(
    help: ArgumentHelp(
      "Prefer this zone for reads and pulls (also STREAMDIFF_ZONE). For `member`, the zone to drain or undrain.",
      valueName: "name"), transform: ZoneName.parse)
  var zone: ZoneName?

  @Flag(name: .long, help: "Allow unencrypted connections to other machines.")
  var insecure = false

  @Flag(name: .long, help: "Print the result as one JSON object.")
  var json = false

  @OptionGroup(title: "TLS") var security: TLSOptions

  var settings: ConnectionSettings {
    let given: [ConnectionSettings.Profile: Bool] = [
      .remoteFlag: remote != nil, .tokenFile: tokenFile != nil, .login: login,
      .remoteVariable: Remotes.variable != nil, .tokenVariable: TokenInput.variable != nil,
    ]
    var settings = ConnectionSettings()
    settings.profiles = Set(given.filter(\.value).keys)
    settings.hasAddress = server != nil || getenv("STREAMDIFF_SERVER") != nil
    settings.hasTLSFlags = security.overridesToken
    return settings
  }

  func validate() throws {
    if ["push", "put", "snapshot"].contains(CommandLine.arguments[1]) { try reserveStandardInput() }
    _ = try profile()
    _ = try server.map(Self.addresses)
  }

  func reserveStandardInput() throws(ValidationError) {
    guard tokenFile == "-" else { return }
    throw ValidationError(
      "this command may read its data from standard input: put the token in a file or in STREAMDIFF_TOKEN")
  }

  /// The flag or variable that supplies the servers and the credentials.
  func profile() throws(ValidationError) -> ConnectionSettings.Profile? {
    do { return try settings.profile() } catch { throw ValidationError(error.description) }
  }

  var observer: TerminalObserver { TerminalObserver(showsProgress: !json) }

  static func addresses(in text: String) throws(ValidationError) -> [ServerAddress] {
    var addresses: [ServerAddress] = []
    for part in text.split(separator: ",", omittingEmptySubsequences: false) {
      guard let address = ServerAddress(part), address.port > 0 else {
        throw ValidationError(ServerAddress.fault(of: part))
      }
      addresses.append(address)
    }
    return addresses
  }
}

/// What a read has to see.
enum Consistency: String, ExpressibleByArgument, CaseIterable {
  /// Everything that was acknowledged before it began.
  case linearizable
  /// What the replica that is asked has, which may be older.
  case local
}

/// The option `--consistency`.
struct ConsistencyOptions: ParsableArguments {
  @Option(
    help: """
      `linearizable` sees every acknowledged write. `local` reads from the member that you ask, which may be behind.
      """)
  var consistency = Consistency.linearizable
}

/// The option `--keyspace`. Without it the keyspace is that of `--remote`, or STREAMDIFF_KEYSPACE, or `default`.
struct KeyspaceOptions: ParsableArguments {
  @Option(
    name: .customLong("keyspace"),
    help: ArgumentHelp(
      "The keyspace. Default: that of --remote, or STREAMDIFF_KEYSPACE, or `default`.", valueName: "name"))
  var given: String?
  /// The default keyspace of the remote, which `KeyspaceCommand` sets before the command runs.
  var remoteDefault: String?

  func validate() throws {
    guard let text = given ?? Self.variable, text.isEmpty || KeyspaceName(text) == nil else { return }
    throw ValidationError(
      (given == nil ? "STREAMDIFF_KEYSPACE: " : "")
        + "'\(printable(text.utf8))' is not a keyspace name: 1 to 128 of A-Z a-z 0-9 . _ -")
  }

  var name: KeyspaceName {
    (given ?? remoteDefault ?? Self.variable).flatMap { KeyspaceName($0) } ?? .default
  }

  var keyspace: String { name.description }

  var isNamed: Bool { (given ?? remoteDefault ?? Self.variable) != nil }

  /// Rewords a message about the keyspace `default` for a user who has named none, and may not know that one.
  func worded(_ text: String) -> String {
    guard !isNamed else { return text }
    let absence = "the command names no keyspace"
    let wordings: [(old: String, new: String)] = [
      ("there is no keyspace \(KeyspaceName.default)", absence),
      (" has no keyspace \(KeyspaceName.default)", ": \(absence)"),
      (VersionRefusal.notVersioned.description(for: .default), "\(absence) that has versions"),
    ]
    return wordings.reduce(text) { $0.replacing($1.old, with: $1.new) }
  }

  /// For a command that overwrites a keyspace, or takes it over, without a source on its command line that shows which one
  /// is meant. A configured default neither chooses the keyspace nor is silently ignored.
  /// - Parameter remotes: those that the command names in other ways than `--remote`.
  func requireFlagIfConfigured(for command: String, remotes: [Remote] = []) throws(ValidationError) {
    guard given == nil, let other = (remotes.compactMap(\.keyspace) + [name]).first(where: { $0 != .default })
    else { return }
    throw ValidationError(
      "`\(command)` does not take its keyspace from a remote or from STREAMDIFF_KEYSPACE: add --keyspace \(other) if you "
        + "mean that one")
  }

  /// An empty value is an error, not the default keyspace: it usually comes from an unset shell variable.
  private static var variable: String? { getenv("STREAMDIFF_KEYSPACE").map { String(cString: $0) } }
}

/// The option `--keyspace` of a command that calls `requireFlagIfConfigured`. Only its help differs from `KeyspaceOptions`.
struct ExplicitKeyspaceOptions: ParsableArguments {
  @Option(
    name: .customLong("keyspace"),
    help: ArgumentHelp(
      "The keyspace. Default: `default`. Required if --remote or STREAMDIFF_KEYSPACE names another one.",
      valueName: "name"))
  var given: String?
  var remoteDefault: String?

  var options: KeyspaceOptions {
    get {
      var result = KeyspaceOptions()
      result.given = given
      result.remoteDefault = remoteDefault
      return result
    }
    set {
      given = newValue.given
      remoteDefault = newValue.remoteDefault
    }
  }

  func validate() throws { try options.validate() }
}

/// Converts a key or prefix from the command line to bytes.
/// - Throws: `.refused` when it is longer than any key may be.
func keyBytes(_ text: String) throws(ClientFailure) -> [UInt8] {
  let bytes = Array(text.utf8)
  guard bytes.count <= Limits.keyBytes else {
    throw ClientFailure(.refused, "a key of \(bytes.count) bytes: the limit is \(Limits.keyBytes)")
  }
  return bytes
}
