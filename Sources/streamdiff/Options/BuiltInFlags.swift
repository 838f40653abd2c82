import ArgumentParser
import StreamDiffCore

/// ArgumentParser answers `--version` and `-h` wherever they stand, and exits with 0. A script that meant something else by
/// them would take that for finished work, so these checks turn such command lines into wrong usage.
enum BuiltInFlags {
  private static let helpWords: Set<String> = ["help", "-h", "-help", "--help", "--help-hidden"]

  /// Refuses `--version` beside an operand or a value.
  /// - Parameter error: the parser's result for `arguments`.
  static func checkVersionRequest(_ error: any Error, in arguments: [String]) throws(ExitCode) {
    guard StreamDiff.exitCode(for: error).isSuccess, StreamDiff.message(for: error) == StreamDiff.version
    else { return }
    let (command, operands) = split(arguments)
    guard !operands.isEmpty else { return }
    throw refuse(
      "--version only prints the release of this program, so nothing was done. \(advice(for: command))",
      in: command
    )
  }

  /// Refuses an argument such as rsync's `-avh`, or the value `-high`, in which the parser has found `-h`.
  static func checkHelpRequest(_ parsed: any ParsableCommand, in arguments: [String]) throws(ExitCode) {
    guard type(of: parsed)._commandName == "help", helpWords.isDisjoint(with: arguments),
      let cause = arguments.first(where: { $0.hasPrefix("-") && !$0.hasPrefix("--") && $0.contains("h") })
    else { return }
    throw refuse(
      "Unknown option '\(printable(cause.utf8.prefix(80)))'. -h prints the help, and combines with no other letter. "
        + "If this is a key, a value or a path, write the options first, then --, then the arguments.",
      in: split(arguments).command)
  }

  /// Finds the command, and the arguments that are neither its name nor a flag without a value.
  private static func split(_ arguments: [String]) -> (command: any ParsableCommand.Type, operands: [String])
  {
    var command: any ParsableCommand.Type = StreamDiff.self
    var operands: [String] = []
    let options = arguments.dropFirst(arguments.first == "help" ? 1 : 0).prefix { $0 != "--" }
    for word in options where !isFlag(word) {
      if operands.isEmpty,
        let next = command.configuration.subcommands.first(where: { $0._commandName == word })
      {
        command = next
      } else {
        operands.append(word)
      }
    }
    return (command, operands + arguments.drop { $0 != "--" }.dropFirst())
  }

  private static func isFlag(_ word: String) -> Bool {
    word.hasPrefix("-") && word.first { $0 != "-" }?.isLetter == true && !word.contains("=")
  }

  private static func advice(for command: any ParsableCommand.Type) -> String {
    let help = StreamDiff.helpMessage(for: command)
    let guess = help.contains("\n  --versions") ? "Did you mean --versions? " : ""
    if help.contains("\n  --tag <") {
      return "To name the version that you publish, use --atomic --tag NAME."
    }
    if help.contains("\n  --at <") { return guess + "To select a version, use --at." }
    return guess
      + "Give a version as an operand to `version` and `rollout wait`, with --tag to `push`, and with --at to `pull`."
  }

  private static func refuse(_ message: String, in command: any ParsableCommand.Type) -> ExitCode {
    Output.explain("Error: \(message)\nUsage: \(StreamDiff.usageString(for: command))\n")
    return .validationFailure
  }
}
