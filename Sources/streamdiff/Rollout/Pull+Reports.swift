import ArgumentParser
import StreamDiffCore
import StreamDiffService

/// The flag of `pull` for `streamdiff rollout`.
struct ReportFlags: ParsableArguments {
  @Option(
    help: ArgumentHelp(
      "With --follow or --atomic, this machine's name in `rollout status`. Default: the host's name.",
      valueName: "name"))
  var name: String?

  func validate() throws {
    guard let name else { return }
    guard 1...RolloutLimits.nameBytes ~= name.utf8.count, printable(PathText.bytes(name)) == name,
      !name.allSatisfy(\.isWhitespace)
    else {
      throw ValidationError("--name: a name has 1 to \(RolloutLimits.nameBytes) bytes of printable text")
    }
  }
}

extension Pull {
  func validateReports() throws {
    guard reports.name != nil else { return }
    guard repository.repo == nil else {
      throw ValidationError(
        "--name has no effect with --repo: readers of a repository do not report, so `rollout status` does not list them"
      )
    }
    guard flags.follow || deployment.atomic else {
      throw ValidationError("--name needs --follow or --atomic: other pulls do not report")
    }
  }

  /// - Returns: `nil` for a pull that does not report.
  func makeReporter(for location: TransferLocation) -> PullReporter? {
    guard flags.follow || deployment.atomic, !flags.dryRun, repository.repo == nil else { return nil }
    return PullReporter(
      name: reports.name, of: flags.keyspace.name, channel: flags.tag, to: location,
      deployment: deployment.options, follows: flags.follow
    ) { Output.complain($0) }
  }

  /// Runs all rounds of a pull with a client, over which the reporter of `options` reports, and closes the client.
  func withClient<Value>(for options: PullOptions, _ body: (StreamDiffClient) async throws -> Value)
    async throws -> Value
  {
    try await server.client().closing { client in
      guard let reporter = options.reporter else { return try await body(client) }
      return try await reporter.reporting(to: client) { try await body(client) }
    }
  }
}
