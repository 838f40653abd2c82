import ArgumentParser
import Glibc
import StreamDiffCore
import StreamDiffTransport

extension StreamDiff {
  /// These, and commands with `--follow`, run until they are stopped, so one span around them would never be exported.
  private static let untraced: Set = ["serve", "watch"]

  /// Parses the command line and runs the command as one trace, or as part of the one in `TRACEPARENT`.
  static func runTraced() async throws {
    if let message = CommandSuggestion.message(for: Array(CommandLine.arguments.dropFirst())) {
      Output.complain(message)
      throw ExitCode.validationFailure
    }
    try SHA256Method.forceFromEnvironment()
    let arguments = RawArguments.checked()
    var parsed: any ParsableCommand
    do { parsed = try await asyncParseAsRoot(arguments) } catch {
      try BuiltInFlags.checkVersionRequest(error, in: arguments)
      guard exitCode(for: error) == .validationFailure, !message(for: error).isEmpty else { throw error }
      Output.explain(UsageHint.fullMessage(for: error, in: arguments) ?? fullMessage(for: error) + "\n")
      throw ExitCode.validationFailure
    }
    try BuiltInFlags.checkHelpRequest(parsed, in: arguments)
    guard let command = parsed as? any AsyncParsableCommand else { return try parsed.run() }
    let name = CommandLine.arguments.dropFirst().first ?? ""
    // `serve` starts the exporter itself, with its logger.
    if name != "serve" { Tracing.start(service: "streamdiff-cli", version: version) { Output.complain($0) } }
    let follows = CommandLine.arguments.contains("--follow") || (command as? Deploy)?.once == false
    if untraced.contains(name) || follows {
      return try await execute(command)
    }
    try await Tracing.withSpan(
      "streamdiff \(name)", traceparent: getenv("TRACEPARENT").map { String(cString: $0) }
    ) {
      do { try await execute(command) } catch let code as ExitCode {
        TraceSpan.current?.end(failure: code.isSuccess ? nil : "exit code \(code.rawValue)")
        throw code
      }
    }
  }

  /// ArgumentParser would print the usage of the root command for a mistake that a subcommand finds while it runs.
  private static func execute(_ command: any AsyncParsableCommand) async throws {
    var command = command
    do { try await command.run() } catch let mistake as ValidationError {
      Output.explain("Error: \(mistake)\nUsage: \(usageString(for: type(of: command)))\n")
      throw ExitCode.validationFailure
    }
  }
}
