import Glibc
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

/// The files that `deploy --service` has left on this machine for one DEST, if any.
struct InstalledService {
  let service: DeploymentService
  let unitPath: String
  /// `nil` if there is no unit.
  let unitBytes: [UInt8]?

  var unit: UnitFile? { unitBytes.map(UnitFile.init) }

  /// - Parameter flag: the flag that the user has given, for messages.
  init(at dest: String, for flag: String) throws {
    guard geteuid() == 0 else {
      throw ClientFailure(.refused, "\(flag) needs root: run the command with sudo")
    }
    service = DeploymentService(destination: PathIdentity.canonical(dest))
    guard printable(PathText.bytes(service.destination)) == service.destination else {
      throw ClientFailure(.refused, "\(flag) needs a directory whose path is printable UTF-8")
    }
    unitPath = "\(SystemTools.unitDirectory)/\(service.unit)"
    unitBytes = try CredentialFile.readIfPresent(unitPath)
    guard unitBytes?.starts(with: SystemdUnit.deploymentHeader.utf8) != false else {
      throw ClientFailure(
        .refused,
        "\(unitPath) was not written by this command, and is never overwritten or deleted: remove it yourself"
      )
    }
  }

  /// The files that `systemctl edit` writes for the unit or its template.
  func dropIns() throws -> [String] {
    var paths: [String] = []
    for root in [SystemTools.unitDirectory, "/run/systemd/system"] {
      for unit in [service.unit, DeploymentService.unitPrefix + ".service"] {
        paths += try Self.paths(in: "\(root)/\(unit).d").filter { $0.hasSuffix(".conf") }
      }
    }
    return paths
  }

  /// The drop-ins whose command systemd runs in place of the unit's.
  func overrides() throws -> [String] {
    try dropIns().filter { Self.read($0)?.settings.contains(where: \.isCommand) == true }
  }

  /// The destinations of this machine's deploy services for a keyspace.
  static func destinations(of keyspace: KeyspaceName) throws -> [String] {
    let prefix = "\(SystemTools.unitDirectory)/\(DeploymentService.unitPrefix)"
    let units = try paths(in: SystemTools.unitDirectory).filter {
      $0.hasPrefix(prefix) && $0.hasSuffix(".service")
    }
    let commands = units.compactMap(read).compactMap { try? ServiceCommand(of: $0) }
    return commands.filter { $0.target.keyspace == keyspace }.map(\.destination)
  }

  /// The copies of the token that a killed command has not renamed.
  func temporaryTokens() throws -> [String] {
    try Self.paths(in: DeploymentService.tokenDirectory).filter {
      $0.hasPrefix(service.tokenPath + ".") && $0.hasSuffix(".tmp")
    }
  }

  /// - Returns: whether the file existed.
  @discardableResult
  static func delete(_ path: String) throws(ClientFailure) -> Bool {
    if unlink(path) == 0 { return true }
    if errno == ENOENT { return false }
    throw ClientFailure(.failed, "cannot delete \(path): \(String(cString: strerror(errno)))")
  }

  /// - Returns: `nil` unless the path is a readable file. A masked unit or drop-in is a link to /dev/null.
  private static func read(_ path: String) -> UnitFile? {
    (try? CredentialFile.read(path)).map(UnitFile.init)
  }

  private static func paths(in directory: String) throws -> [String] {
    guard PathText.exists(directory + "/.") else { return [] }
    return try CredentialFile.names(in: directory).map { "\(directory)/\($0)" }
  }
}
