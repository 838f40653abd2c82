import ArgumentParser
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

/// Checks the flags that shape a machine's reports for `streamdiff rollout`.
enum ReportFlags {
  static func check(interval: TimeSpan?) throws {
    let range = RolloutLimits.intervals
    guard let interval, !range.contains(interval.duration) else { return }
    throw ValidationError(
      "--interval: choose \(TimeSpan(range.lowerBound)) to \(TimeSpan(range.upperBound))")
  }

  static func check(name: String?) throws {
    guard let name else { return }
    guard 1...RolloutLimits.nameBytes ~= name.utf8.count, printable(PathText.bytes(name)) == name,
      !name.allSatisfy(\.isWhitespace)
    else {
      throw ValidationError("--name: a name has 1 to \(RolloutLimits.nameBytes) bytes of printable text")
    }
  }
}

extension PullRunner {
  /// Watches the TLS files, and says once why a follower cannot use all of the new content of its token's file.
  private static func watch(_ credentials: TLSCredentials?) async throws {
    guard let credentials else { return }
    // A short pull needs no watcher.
    try await Task.sleep(for: .seconds(1))
    let reported = AsyncCondition<[String]>([])
    try await credentials.watchFiles {
      guard let token = credentials.files.token, token.isFile else { return }
      var problems = credentials.reloadProblems
      let current = try? LoadedToken(file: token.place)
      if let current { TokenWarnings.warnIfEnding(current) }
      if problems.isEmpty, let current,
        current.value.servers != token.value.servers
      {
        problems.append(
          "\(token.place) now holds \(current.value): restart this command to use those addresses")
      }
      let earlier = reported.withLock { exchange(&$0, with: problems) }
      for problem in problems where !earlier.contains(problem) { Output.complain(problem) }
    }
  }

  private func checkRights(of client: StreamDiffClient) async throws {
    guard expectsReader else { return }
    try await client.watchWriteAccess(follows: follows) {
      TokenWarnings.warn(ofWriter: $0, deploying: keyspace)
    }
  }

  /// Runs all rounds of a pull, with a reporter if the pull reports, and closes the client.
  func reporting<Value>(
    over client: StreamDiffClient, about location: TransferLocation,
    _ body: (StreamDiffClient, PullReporter?) async throws -> Value
  ) async throws -> Value {
    try await client.closing { client in
      guard follows || deployment != nil, !options.isDryRun else { return try await body(client, nil) }
      let reporter = PullReporter(
        name: name, of: keyspace, channel: tag, to: location, follows: follows
      ) { Output.complain($0) }
      if deployment != nil, client.tls?.files.token != nil { await reporter.identifyMachine(by: location) }
      let watcher = Task { try await Self.watch(client.tls) }
      defer { watcher.cancel() }
      async let check: Void? = try? checkRights(of: client)
      let value = try await reporter.reporting(to: client) { try await body(client, reporter) }
      if !follows { await check }
      return value
    }
  }
}
