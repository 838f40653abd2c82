import ArgumentParser
import StreamDiffCore
import StreamDiffService

/// The shell commands that `serve` runs as its hooks.
///
/// A hook's `STREAMDIFF_SERVER` is the `--listen` address, or loopback if the server listens on all interfaces. If the
/// server's certificate does not cover that, it is an address that the certificate does cover.
struct HookOptions: ParsableArguments {
  @Option(
    help: ArgumentHelp("Run once the server is stable. A failure aborts the start.", valueName: "command"))
  var hookStart: String?

  @Option(help: ArgumentHelp("Run at shutdown, once all accepted writes are durable.", valueName: "command"))
  var hookStop: String?

  @Option(
    help: ArgumentHelp(
      """
      Run after each snapshot, with STREAMDIFF_SNAPSHOT_INDEX set. With --snapshot-interval it runs that often, also on \
      a quiet server. A failure raises an alarm.
      """, valueName: "command"))
  var hookSnapshot: String?

  @Option(
    help: ArgumentHelp(
      """
      Run for each release, rollback or halt, when machines need attention or have recovered, and when an alarm begins or \
      ends. It gets the event as JSON on standard input. A failure is logged.
      """, valueName: "command"))
  var hookEvent: String?

  @Option(
    parsing: .unconditional, help: ArgumentHelp("Time after which a hook is killed.", valueName: "time"))
  var hookTimeout = TimeSpan(ServerHooks().timeout)

  func validate() throws {
    guard hookTimeout.duration > .zero, hookTimeout.duration <= .seconds(86_400) else {
      throw ValidationError("--hook-timeout \(hookTimeout): choose 1ms to 24h")
    }
  }

  /// - Parameter started: the server, once its start has succeeded.
  func hooks(directory: String, started: AsyncCondition<StreamDiffServer?>) -> ServerHooks {
    @Sendable func run(
      _ hook: String, _ command: String, on known: StreamDiffServer? = nil, _ values: [String] = [],
      input: [UInt8]? = nil
    ) async throws {
      let server: StreamDiffServer = try await started.waitUnlessCancelled { known ?? $0 }
      let all = ["HOOK=\(hook)", "DATA_DIR=\(directory)", "SERVER=\(server.localAddress)"] + values
      let variables = all.map { "STREAMDIFF_" + $0 }
      let running =
        try input.map { try ShellCommand(command, variables: variables, input: $0) }
        ?? ShellCommand(command, variables: variables)
      try await running.wait()
    }
    var hooks = ServerHooks()
    hooks.timeout = hookTimeout.duration
    if let hookStart { hooks.onStart = { try await run("start", hookStart, on: $0) } }
    if let hookStop { hooks.onStop = { try await run("stop", hookStop) } }
    if let hookEvent {
      hooks.onEvent = { event in
        let line = event.json.text + "\n"
        try await run("event", hookEvent, ["EVENT=\(event.kind.rawValue)"], input: Array(line.utf8))
      }
    }
    if let hookSnapshot {
      hooks.onSnapshotSave = { manifest in
        // The command may itself export the snapshot.
        guard manifest.kind != .export else { return nil }
        try await run(
          "snapshot", hookSnapshot,
          ["SNAPSHOT_INDEX=\(manifest.index.rawValue)", "SNAPSHOT_KIND=\(manifest.kind)"])
        return nil
      }
    }
    return hooks
  }
}
