package import StreamDiffCore

/// The file `.streamdiffdeploy` at the top of a version, which says how machines run that version.
///
///     shared = db.sqlite3
///     migrate = venv/bin/python manage.py migrate
///     exec = systemctl restart shop
///     batch = 25%
///
/// Only `shared` and `disposable` may be repeated. `batch` and `bake` are for the publisher, and the rest is for machines.
package struct DeployFile: Equatable, Sendable {
  private typealias Fault = SettingsLine.Fault

  package static let name: String = ".streamdiffdeploy"
  package static let maximumBytes: Int = 64 << 10
  /// The flag with which a machine agrees to obey the file.
  package static let consentFlag: String = "--allow deploy-file"
  /// Each shared path takes one of a pull's patterns.
  private static let maximumShared: Int = 100

  package var shared: [String] = []
  package var disposable: [String] = []
  package var check: String?
  package var migrate: String?
  package var exec: String?
  package var health: String?
  package var execTimeout: Duration?
  package var batch: BatchSize?
  package var bake: Duration?

  package var hasCommands: Bool { (check ?? migrate ?? exec ?? health) != nil }

  package init() {}

  package init(parsing bytes: [UInt8]) throws(ConfigurationText.Problem) {
    guard bytes.count <= Self.maximumBytes else {
      throw .init(line: 1, detail: "the limit is \(ByteSize(UInt64(Self.maximumBytes)))")
    }
    var firstLines: [String: Int] = [:]
    for (number, line) in zip(1..., try ConfigurationText.lines(of: bytes)) {
      do {
        let text = ConfigurationText.trimmed(line)
        if text.isEmpty || text.hasPrefix("#") { continue }
        guard text.contains("="), case .setting(let name, let value) = try SettingsLine(text, section: "")
        else { throw Fault("expected NAME = VALUE") }
        if let first = firstLines[name] { throw Fault("\(name) is set in line \(first) already") }
        if name != "shared", name != "disposable" { firstLines[name] = number }
        // The quotes of a command such as `"$PYTHON" "$SCRIPT"` belong to its words.
        let whole = ConfigurationText.trimmed(text.drop { $0 != "=" }.dropFirst())
        try set(name, to: value.contains("\"") ? whole : value)
      } catch {
        throw .init(line: number, detail: printable("\(error)".utf8))
      }
    }
  }

  private mutating func set(_ name: String, to value: String) throws {
    guard !value.allSatisfy(\.isWhitespace) else { throw Fault("the value is empty") }
    switch name {
    case "shared":
      let path = try Self.sharedPath(value)
      if let other = try shared.first(where: { Self.areNested(try Self.sharedPath($0), path) }) {
        throw Fault("\(value) and \(other) lie in one another: omit one")
      }
      shared.append(value)
    case "disposable":
      if let fault = ExcludeFile.misleadingCharacter(in: value) { throw Fault(fault) }
      disposable.append(value)
      _ = try Exclusions(disposable)
    case "check": check = value
    case "migrate": migrate = value
    case "exec": exec = value
    case "health": health = value
    case "exec-timeout":
      execTimeout = try Self.time(value)
      if execTimeout == .zero { throw Fault("the time must be above zero") }
    case "bake": bake = try Self.time(value)
    case "batch":
      batch = value == "all" ? .all : BatchSize(value)
      if batch == nil { throw Fault("write a count such as 2, a share such as 25%, or all") }
    default:
      throw Fault(
        "unknown setting '\(name.prefix(40))': use shared, disposable, check, migrate, exec, health, exec-timeout, batch or bake"
      )
    }
    if shared.count > Self.maximumShared { throw Fault("the limit is \(Self.maximumShared) shared paths") }
  }

  private static func time(_ text: String) throws -> Duration {
    guard let time = TimeSpan(text)?.duration, time <= BatchPolicy.longestTime else {
      throw Fault("write a time such as 30s or 5m, of at most 30d")
    }
    return time
  }

  package static func areNested(_ first: [UInt8], _ second: [UInt8]) -> Bool {
    first.starts(with: second + "/".utf8) || second.starts(with: first + "/".utf8)
  }

  /// Checks the value of `shared` or `--shared`.
  /// - Returns: a path within a tree, without a final "/".
  package static func sharedPath(_ text: String) throws -> [UInt8] {
    let bytes = PathText.bytes(text)
    func refuse(_ condition: Bool, _ advice: String) throws {
      if condition { throw Fault("\(printable(bytes)): give \(advice)") }
    }
    try refuse(String(validating: bytes, as: UTF8.self) == nil, "the path in UTF-8")
    try refuse(text.hasPrefix("/"), "a path within the version, without a leading /")
    let isPattern = text.contains(where: "*?".contains) || Braces.alternatives(of: text, limit: 2) != []
    try refuse(isPattern, "each path in full, not a pattern")
    return try PathSelection.normalized(bytes)
  }
}
