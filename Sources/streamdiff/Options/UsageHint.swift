import ArgumentParser
import StreamDiffCore

/// Adds the remedy to ArgumentParser's errors for mistakes that users of other tools make.
enum UsageHint {
  /// For commands that have no `--ttl`, where ArgumentParser would suggest `--tls`.
  private static let ttlAdvice = [
    "expire": "The time follows the key: streamdiff expire KEY 1h",
    "get": "To see when a key expires: streamdiff get KEY --deadline",
    "scan": "To see when keys expire: streamdiff scan --deadlines",
  ]

  /// The operands of the commands that take both a path and a NAME.
  private static let operands: [String: String] = ["push": "SOURCE NAME", "pull": "NAME DEST"]

  /// The flags of a deployment, which `pull` does not make.
  private static let deploymentFlags: Set<Substring> = [
    "--atomic", "--keep", "--shared", "--disposable", "--check", "--exec", "--exec-timeout", "--exec-grace",
    "--rollback-on-failure", "--unattended", "--spread",
  ]

  /// - Returns: the whole text to print, or `nil` if there is no hint for `error`.
  static func fullMessage(for error: any Error, in arguments: [String]) -> String? {
    guard let improved = improve(StreamDiff.message(for: error), in: arguments) else { return nil }
    let usage = StreamDiff.fullMessage(for: error).split(separator: "\n").drop { !$0.hasPrefix("Usage:") }
    return (["Error: \(improved)"] + usage.map(String.init)).joined(separator: "\n") + "\n"
  }

  /// Finds HOST:PORT among the operands that `message` quotes, or in the place of the path.
  private static func misplacedServer(in arguments: [String], refusedBy message: String) -> String? {
    zip(arguments, arguments.dropFirst()).first { previous, word in
      let parts = word.split(separator: ":")
      return parts.count > 1 && UInt16(parts[parts.count - 1]) != nil && !word.contains("/")
        && !word.hasPrefix("-")
        && (message.contains("'\(word)'") || !previous.hasPrefix("-"))
    }?.1
  }

  /// Turns the controller's flags into NAME=VALUE, and keeps all other arguments.
  /// - Returns: `nil` if there is no such flag.
  private static func withSettings(forFlagsIn arguments: [String]) -> [String]? {
    var rest = arguments[...]
    var words: [String] = []
    while let word = rest.popFirst() {
      let setting = String(word.dropFirst(2))
      guard word.hasPrefix("--"), Tunable(rawValue: String(setting.prefix { $0 != "=" })) != nil else {
        words.append(word)
        continue
      }
      words.append(setting.contains("=") ? setting : "\(setting)=\(rest.popFirst() ?? "VALUE")")
    }
    return words == arguments ? nil : words
  }

  private static func isDurationInOtherUnit(_ value: Substring) -> Bool {
    value.first?.isNumber == true && ["y", "mo", "w", "min"].contains(value.drop(while: \.isNumber))
  }

  private static func improve(_ message: String, in arguments: [String]) -> String? {
    guard let first = arguments.first else { return nil }
    if first == "tune", let words = withSettings(forFlagsIn: arguments) {
      return "`tune` takes settings, not flags. Write: \(shellCommandLine(["streamdiff"] + words))"
    }
    if message.hasPrefix("Unexpected argument"), first == "rollout" {
      return "\(message). Give the NAME of a release with --in."
    }
    if message.lowercased().contains("unexpected argument"),
      ["push", "pull", "verify", "ls"].contains(first),
      let address = misplacedServer(in: arguments, refusedBy: message)
    {
      return "\(message). This command takes one path; name the server with --server \(address)."
    }
    let form: String? = operands[first].map { "Write: streamdiff \(first) \($0)" }
    if message.hasPrefix("Unexpected argument"), let form { return "\(message). \(form)" }
    if message.hasPrefix("Unexpected argument"), first == "ls" {
      return "\(message). This command takes one path; name a keyspace with --keyspace."
    }
    let quoted = message.split(separator: "'")
    if message.hasPrefix("The value '"), quoted.count > 1, isDurationInOtherUnit(quoted[1]) {
      return "\(message). A duration is a whole number with the unit ms, s, m, h or d, as in 365d."
    }
    guard message.hasPrefix("Unknown option '"), quoted.count > 1 else { return nil }
    let option = quoted[1]
    let unknown = "Unknown option '\(option)'."
    if option == "--repo", let advice = ChannelRepository.alternative(to: first) {
      return "\(unknown) This command needs a server. \(advice)"
    }
    if option == "--keyspace", first == "status" { return "\(unknown) Write: streamdiff status NAME" }
    if option == "--in", let form { return "\(unknown) \(form)" }
    if first == "pull", deploymentFlags.contains(option) {
      return
        "\(unknown) `streamdiff deploy NAME DEST [--once]` switches between whole trees, and runs commands."
    }
    if option == "--move", first == "push" {
      return "\(unknown) `streamdiff publish SOURCE NAME` moves a channel, and so does "
        + "`streamdiff version tag VERSION CHANNEL --move`."
    }
    if ["--bwlimit", "--limit-upload", "--limit-download"].contains(option) {
      return "\(unknown) --rate-max limits a transfer, as in --rate-max 5MB."
    }
    if option == "--ttl", let advice = ttlAdvice[first] { return "\(unknown) \(advice)" }
    if !option.hasPrefix("--"), ["put", "get", "delete"].contains(first) {
      return "\(unknown) If it is a key or a value, write the options first, then --, then the arguments."
    }
    let commands = StreamDiff.configuration.subcommands.map { $0._commandName }
    guard first.hasPrefix(option), arguments.contains(where: { commands.contains($0) }) else { return nil }
    return "\(unknown) Options follow the command: streamdiff COMMAND \(option) …"
  }
}
