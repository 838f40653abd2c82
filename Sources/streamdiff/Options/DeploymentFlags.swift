import ArgumentParser
import Glibc
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

/// The flags of `pull --atomic`.
struct DeploymentFlags: ParsableArguments {
  @Flag(help: "Build and verify a new tree, then switch the link DEST/current to it.") var atomic = false
  @Option(help: ArgumentHelp("Trees to keep, including the current one. (default: 2)", valueName: "count"))
  var keep: Int?
  @Option(
    parsing: .singleValue,
    help: ArgumentHelp(
      "Keep this file or directory in DEST/shared, and link each tree to it. Repeatable.", valueName: "path"))
  var shared: [String] = []
  @Option(
    parsing: .singleValue,
    help: ArgumentHelp(
      "Ignore caches that match, and leave them out of the next tree. Repeatable.", valueName: "glob"))
  var disposable: [String] = []
  @Option(
    help: ArgumentHelp(
      "Run on the finished tree; if it fails, the old tree stays live.", valueName: "command"))
  var check: String?
  @Option(
    help: ArgumentHelp(
      "Run after a switch, and again until it succeeds, with STREAMDIFF_VERSION, STREAMDIFF_ROOT and STREAMDIFF_TREE set.",
      valueName: "command"))
  var exec: String?
  @Option(help: ArgumentHelp("End --check or --exec after this time. (default: 10m)", valueName: "time"))
  var execTimeout: TimeSpan?
  @Option(
    help: ArgumentHelp(
      "With --follow, end --check or --exec this long after a newer version arrives. (default: 20s)",
      valueName: "time"))
  var execGrace: TimeSpan?
  @Flag(help: "If --exec fails, switch back to the last tree for which it succeeded.") var rollbackOnFailure =
    false
  @Flag(help: "With --follow, keep the tree and retry after any failure. Safeguards still hold.")
  var unattended = false
  @Option(
    help: ArgumentHelp(
      "Delay each switch by up to this time. --name determines the delay.", valueName: "time"))
  var spread: TimeSpan?

  func validate() throws {
    let given = [
      ("--keep", keep != nil), ("--exec", exec != nil), ("--check", check != nil),
      ("--shared", !shared.isEmpty),
      ("--disposable", !disposable.isEmpty), ("--unattended", unattended), ("--spread", spread != nil),
    ]
    if !atomic, let flag = given.first(where: \.1)?.0 { throw ValidationError("\(flag) needs --atomic") }
    guard exec != nil || check != nil || execTimeout == nil && execGrace == nil else {
      throw ValidationError("--exec-timeout and --exec-grace need --exec or --check")
    }
    guard exec != nil || !rollbackOnFailure else {
      throw ValidationError("--rollback-on-failure needs --exec")
    }
    try Self.checkRanges(keep: keep, execTimeout: execTimeout)
    try Self.check(disposable: disposable)
  }

  static func check(disposable patterns: [String]) throws {
    for pattern in patterns {
      guard let fault = ExcludeFile.misleadingCharacter(in: pattern) else { continue }
      throw ValidationError("--disposable '\(printable(pattern.utf8.prefix(80)))': \(fault)")
    }
  }

  static func checkRanges(keep: Int?, execTimeout: TimeSpan?) throws {
    if let keep, keep < 1 { throw ValidationError("--keep \(keep): choose at least 1, for the current tree") }
    guard execTimeout?.duration != .zero else { throw ValidationError("--exec-timeout must be above zero") }
  }

  var options: DeploymentOptions? {
    guard atomic else { return nil }
    var options = DeploymentOptions()
    if let keep { options.keptTrees = keep }
    (options.shared, options.disposable) = (shared, disposable)
    (options.rollsBackOnFailure, options.isUnattended) = (rollbackOnFailure, unattended)
    options.spread = spread?.duration ?? .zero
    options.setCommands(check: check, exec: exec, timeout: execTimeout, grace: execGrace)
    return options
  }
}

extension DeploymentOptions {
  /// Makes the pull run the shell commands of `--check` and `--exec`.
  mutating func setCommands(
    check: String?, exec: String?, health: String? = nil, timeout: TimeSpan?, grace: TimeSpan? = nil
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
