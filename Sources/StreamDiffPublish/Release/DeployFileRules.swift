package import StreamDiffCore

extension ReleaseOptions {
  /// These options with the defaults of a deploy file.
  ///
  /// Migrations must not overlap, and a rollout has only one size of batches. So `migrate` overrides the user's choice.
  /// A rollback neither migrates nor bakes.
  package func applying(_ file: DeployFile, isRollback: Bool = false) -> ReleaseOptions {
    var options = self
    if usesDefaultPace, file.batch != .all { options.batchSize = batchSize ?? file.batch }
    // A machine's turn may take this long for `migrate`, and again for the start.
    if timeout == ReleaseOptions().timeout, let limit = file.execTimeout {
      options.timeout = min(max(timeout, limit * 2), BatchPolicy.longestTime)
    }
    guard !isRollback else { return options }
    if usesDefaultPace { options.bake = bake ?? file.bake }
    if file.migrate != nil {
      options.batchSize = .machines(1)
      options.maximumFailures = 0
    }
    return options
  }
}

extension DeployFile {
  /// Warns of the settings whose removal a running application would notice.
  package func omissions(from former: DeployFile, of version: String) -> [String] {
    let kept = shared.map { try? Self.sharedPath($0) }
    let ended = former.shared.filter { !kept.contains(try? Self.sharedPath($0)) }
    var warnings: [String] = []
    if !ended.isEmpty {
      warnings.append(
        "warning: unlike \(version), this version does not share \(printable(ended.joined(separator: ", ").utf8)): "
          + "the application starts without that data, which stays in each machine's directory `shared`")
    }
    if exec == nil, former.exec != nil {
      warnings.append(
        "warning: unlike \(version), this version has no `exec`: only a machine with its own --exec restarts the application"
      )
    }
    return warnings
  }
}

/// The connected deployments that would not run the commands of a deploy file.
package struct DeployFileAudience: Sendable {
  private let machines: [MachineReport]

  /// - Parameter status: lists all machines of the channels.
  package init(on channels: [VersionTag], in status: RolloutStatus) {
    machines = channels.flatMap { ChannelFleet(of: $0, in: status).followers }.filter {
      $0.turn != nil && $0.deployFile != .obeyed
    }
  }

  /// Refuses the release if a machine would switch without any restart. One that knows deploy files fails instead.
  package var refusal: ClientFailure? {
    let old = machines.filter { $0.deployFile == .unsupported && $0.hasStartedService && !$0.isExecuted }
    guard !old.isEmpty else { return nil }
    return ClientFailure(
      .refused,
      "these machines have no --exec, and would switch without the commands of \(DeployFile.name), because they or their "
        + "server run 0.10.0: \(ReleaseRefusal.names(old.map(\.label))). Upgrade them, or add \(Danger.oldMachines.flag)"
    )
  }

  /// For a file with `migrate`. A machine with its own `--exec` takes the version anyway, and may have the first turn.
  package var migrationWarning: String? {
    let labels = machines.filter(\.isExecuted).map(\.label)
    guard !labels.isEmpty else { return nil }
    return
      "these machines do not obey \(DeployFile.name), and may switch before its migration: \(ReleaseRefusal.names(labels))"
  }
}
