import StreamDiffCore
import StreamDiffService

/// Removes the unit and the token of `deploy --service`. It needs no server, and each step can be repeated.
///
/// It does not revoke the token. DEST, its user, drop-ins, and the directories in `/var/cache` and `/var/lib` stay.
struct FollowerRemover {
  private let keyspace: KeyspaceName
  private let installed: InstalledService
  /// `nil` if there is no unit, or its command is unreadable. DEST alone then identifies the service.
  private let command: ServiceCommand?

  private var service: DeploymentService { installed.service }

  init(of keyspace: KeyspaceName, at dest: String) throws {
    guard SystemTools.hasSystemd else {
      throw ClientFailure(.refused, "--remove needs systemd, which does not run here")
    }
    self.keyspace = keyspace
    installed = try InstalledService(at: dest, for: "--remove")
    command = installed.unit.flatMap { try? ServiceCommand(of: $0) }
    if let other = command?.target.keyspace, other != keyspace {
      throw ClientFailure(
        .refused,
        "the service of \(service.destination) deploys \(other), not \(keyspace); nothing was removed")
    }
  }

  func remove(json: Bool) async throws {
    if installed.unitBytes != nil { try await SystemTools.deactivate(service.unit) }
    let files = try installed.temporaryTokens() + [service.tokenPath, installed.unitPath]
    let removed = try files.filter { try InstalledService.delete($0) }
    try InstalledService.delete(service.restartMarker)
    try await SystemTools.run(["systemctl", "daemon-reload"])

    for path in try installed.dropIns() {
      Output.complain("\(printable(path.utf8)) stays, and will apply if you install the service again")
    }
    if removed.isEmpty {
      for other in try InstalledService.destinations(of: keyspace) {
        Output.complain("a service still deploys \(keyspace) to \(printable(other.utf8))")
      }
    }
    guard json else { return Output.print(lines(removed: removed).joined(separator: "\n")) }
    let result = JSON.object([
      ("unit", .string(service.unit)), ("destination", .string(service.destination)),
      ("removed_files", .array(removed.map(JSON.string))), ("removed_flags", JSON(command?.flags ?? [])),
    ])
    Output.print(result.text)
  }

  private func lines(removed: [String]) -> [String] {
    guard !removed.isEmpty else {
      return ["\(service.destination) has no deploy service; nothing was removed"]
    }
    var lines = removed.map { "removed \(printable($0.utf8))" }
    lines += (command?.options ?? []).map { "  it had \($0)" }
    if PathText.exists(service.destination) { lines.append("\(service.destination) stays as it is") }
    if removed.contains(service.tokenPath) {
      lines.append("The token is valid until you run `streamdiff invite --revoke` on the server.")
    }
    return lines
  }
}
