import Glibc
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

extension DeploymentOptions {
  /// Makes the deployment run the shell commands of `--check`, `--exec` and `--health`.
  mutating func setCommands(
    check: String?, exec: String?, health: String?, timeout: TimeSpan?, grace: TimeSpan?
  ) {
    self.grace = grace?.duration ?? .seconds(20)
    let timeout = timeout?.duration ?? .seconds(600)
    if let check { self.check = { try await Self.run(check, of: .check, for: $0, timeout: timeout) } }
    if let exec { activate = { try await Self.run(exec, of: .exec, for: $0, timeout: timeout) } }
    guard let health else { return }
    // The answers of a service would fill the log.
    let quiet = "exec >/dev/null; \(health)"
    self.health = HealthCheck(startTimeout: timeout) { tree in
      let errors = try ErrorRelay()
      do {
        try await errors.relaying {
          try await Self.run(
            quiet, of: .health, for: tree, timeout: min(timeout, ServiceHealth.timeout), errors: errors)
        }
      } catch {
        throw ServiceHealth.CheckFailure(ClientFailure(error).detail, output: errors.lastLine)
      }
    }
  }

  private enum CommandFlag { case check, exec, health }

  private static func run(
    _ command: String, of flag: CommandFlag, for tree: DeployedTree, timeout: Duration,
    errors: ErrorRelay? = nil
  )
    async throws
  {
    let values = ["VERSION=\(tree.version.map(String.init) ?? "")", "ROOT=\(tree.root)", "TREE=\(tree.path)"]
    let process: ShellCommand
    do {
      defer { errors?.closeInput() }
      process = try ShellCommand(
        command, variables: values.map { "STREAMDIFF_" + $0 }, output: errors?.input ?? STDERR_FILENO)
    }
    defer {
      for id in process.survivors {
        Output.complain("warning: cannot end process \(id) of --\(flag)")
      }
    }
    let ended: Void? = try await withDeadline(.now + timeout) {
      try await process.wait(endsSessionOnFailure: flag != .exec)
    }
    if ended == nil { throw ClientFailure(.failed, "killed after \(TimeSpan(timeout))") }
  }
}
