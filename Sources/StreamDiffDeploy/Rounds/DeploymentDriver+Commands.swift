import StreamDiffCore
import StreamDiffTransport

/// Runs a version's commands: the machine's own, or else those of the version's deploy file.
extension DeploymentDriver {
  typealias Stage = MachineReport.Failure.Stage

  /// - Returns: `nil` if the content has no such command.
  func command(_ stage: Stage, of content: ReleasedContent?, _ record: DeploymentRecord) -> String? {
    func choose(from settings: DeployFile) -> String? {
      switch stage {
      case .check: settings.check
      case .migrate: settings.migrate
      case .exec: settings.exec
      default: settings.health
      }
    }
    // A flag's command starts where `deploy` has started, and that of a file in its tree.
    return choose(from: deploying.flags)
      ?? choose(from: deployFile(of: content, record)).map { "cd \"$STREAMDIFF_TREE\" || exit\n\($0)" }
  }

  func timeout(of content: ReleasedContent?, _ record: DeploymentRecord) -> Duration {
    deploying.flags.execTimeout ?? deployFile(of: content, record).execTimeout ?? .seconds(600)
  }

  /// Runs a command, if the content has one.
  /// - Returns: why it has failed.
  func failure(of stage: Stage, _ content: ReleasedContent?, on tree: DeployedTree) async throws
    -> ServiceHealth.CheckFailure?
  {
    var relay: OutputRelay?
    do {
      let record = machine.site.record
      if stage == .check, let check = deploying.check {
        try await check(tree)
      } else if stage == .exec, let activate = deploying.activate {
        try await activate(tree)
      } else if let command = command(stage, of: content, record) {
        let (pipe, limit) = (try OutputRelay(), timeout(of: content, record))
        relay = pipe
        try await pipe.relaying { try await run(command, as: stage, on: tree, for: limit, pipe) }
      }
      return nil
    } catch {
      try Task.checkCancellation()
      let tail = relay?.tail ?? ""
      note(.output(tail, stage, content))
      return .init(ClientFailure(error).detail, output: String(tail.split(separator: "\n").last ?? ""))
    }
  }

  private func run(
    _ command: String, as stage: Stage, on tree: DeployedTree, for timeout: Duration, _ relay: OutputRelay
  ) async throws {
    // The answers of a service would fill the log.
    let command = stage == .health ? "exec >/dev/null; \(command)" : command
    let limit = stage == .health ? min(timeout, ServiceHealth.timeout) : timeout
    let values = ["VERSION=\(tree.version.map(String.init) ?? "")", "ROOT=\(tree.root)", "TREE=\(tree.path)"]
    let process: ShellCommand
    do {
      defer { relay.closeInput() }
      process = try ShellCommand(command, variables: values.map { "STREAMDIFF_" + $0 }, output: relay.input)
    }
    defer {
      for id in process.survivors {
        observer.warn("warning: cannot end process \(id) of the \(stage) command")
      }
    }
    let ended: Void? = try await withDeadline(.now + limit) {
      try await process.wait(endsSessionOnFailure: stage != .exec)
    }
    if ended == nil { throw ClientFailure(.failed, "killed after \(TimeSpan(limit))") }
  }

  /// Runs one command of a round. After `exec`, it repeats the health check until that succeeds, or the time for both has
  /// passed. A dropped candidate gets no more time.
  func perform(_ stage: Stage, of content: ReleasedContent?, on tree: DeployedTree) async throws {
    let settings = machine.settings
    let end = ContinuousClock.now + settings.startTimeout
    if let reason = try await failure(of: stage, content, on: tree)?.reason {
      throw ClientFailure(
        .failed,
        stage == .exec && settings.namesCommands ? "\(settings.name(of: .exec)) failed (\(reason))" : reason)
    }
    while stage == .exec {
      let began = now
      guard let failure = try await failure(of: .health, content, on: tree) else { return }
      update { $0.startCheckFailed(failure, began: began, now: now) }
      guard !machine.rules.runsDroppedCandidate else {
        throw ClientFailure(.failed, "it was not healthy yet when its rollout ended (\(failure.reason))")
      }
      guard .now < end else {
        throw ClientFailure(
          .failed, "it did not become healthy within \(TimeSpan(settings.startTimeout)) (\(failure.reason))")
      }
      try await Task.sleep(for: ServiceHealth.startInterval)
    }
  }
}
