import ArgumentParser
import StreamDiffCore

/// A command with so many options that `--help` describes only the common ones, and `--help-hidden` all.
///
/// ArgumentParser can hide an option too, but then leaves it out of shell completions, man pages and its suggestions for a
/// mistyped option. So all options stay visible to it, and the short help is an excerpt of the text that it renders.
protocol ShortHelpCommand: ParsableCommand {
  /// The options that `--help` describes, in its order.
  static var commonOptions: [String] { get }
  /// Whether `--help` ends with the names of all other options.
  static var namesOtherOptions: Bool { get }
}

extension ShortHelpCommand {
  static var namesOtherOptions: Bool { true }

  /// The abstract, the first two paragraphs of the discussion, the common options, and the names of the others.
  static var shortHelp: String {
    let paragraphs = StreamDiff.helpMessage(for: self, columns: HelpEntry.columns).split(separator: "\n\n")
    let introduction = paragraphs.prefix { !$0.hasPrefix("USAGE:") }
    let entries = paragraphs.dropFirst(introduction.count + 1).flatMap(HelpEntry.entries)
    let arguments = entries.filter { $0.name.hasPrefix("<") }
    let common = commonOptions.compactMap { name in entries.first { $0.name == name } }
    let others = entries.filter { $0.name.hasPrefix("--") && !$0.isTunable }
      .map(\.name).filter { !(commonOptions + ["--help", "--version"]).contains($0) }
    let usage = paragraphs.dropFirst(introduction.count).prefix(1).joined()
    let described = ([usage] + (arguments + common).map(\.text)).joined(separator: "\n")
    let more =
      "--help-hidden adds details, exit codes, the controller's settings\(others.isEmpty ? "." : " and")"
    let footer =
      namesOtherOptions
      ? TableLayout.wrap(([more] + others).joined(separator: " "), to: HelpEntry.columns).joined(
        separator: "\n")
      : "--help-hidden adds details, exit codes and rarely needed options."
    return (introduction.prefix(3).map(String.init) + [described, footer]).joined(separator: "\n\n")
  }
}

/// The lines that describe one argument in ArgumentParser's help.
private struct HelpEntry {
  static let columns = 80

  let name: String
  let isTunable: Bool
  var text: String

  /// A section has a title, then labels that are indented by two spaces, with descriptions that are indented further.
  /// Of several names, as in `-v, --verbose`, the last one counts.
  static func entries(in section: Substring) -> [HelpEntry] {
    var entries: [HelpEntry] = []
    for line in section.split(separator: "\n").dropFirst() {
      if line.hasPrefix("   "), !entries.isEmpty {
        entries[entries.count - 1].text += "\n" + line
      } else if let name = line.split(separator: " ").first(where: { !$0.hasSuffix(",") }) {
        entries.append(
          HelpEntry(name: String(name), isTunable: section.hasPrefix("ADAPTATION"), text: String(line)))
      }
    }
    return entries
  }
}

extension StreamDiff {
  /// The text to print instead of ArgumentParser's, if `error` is a request for the help of a `ShortHelpCommand`.
  static func shortHelp(for error: any Error) -> String? {
    guard exitCode(for: error).isSuccess, !CommandLine.arguments.contains("--help-hidden") else { return nil }
    let message = fullMessage(for: error)
    guard message != version else { return nil }
    return configuration.subcommands.lazy.compactMap { $0 as? any ShortHelpCommand.Type }
      .first { helpMessage(for: $0) == message }?.shortHelp
  }
}

extension Publish: ShortHelpCommand {
  static let namesOtherOptions = false
  static let commonOptions = [
    "--message", "--via", "--batch", "--bake", "--no-wait", "--timeout", "--exclude", "--dry-run",
    "--delete-anyway", "--rate-max", "--token-file", "--server", "--repo", "--json",
  ]
}

extension Deploy: ShortHelpCommand {
  static let namesOtherOptions = false
  static let commonOptions = [
    "--service", "--remove", "--once", "--allow", "--check", "--exec", "--health", "--shared",
    "--name", "--rate-max", "--token-file", "--server", "--repo", "--json",
  ]
}

extension Promote: ShortHelpCommand {
  static let namesOtherOptions = false
  static let commonOptions = [
    "--if-version", "--message", "--batch", "--bake", "--max-failures", "--no-wait", "--timeout", "--expect",
    "--delete-anyway", "--token-file",
    "--server", "--remote", "--repo", "--json",
  ]
}

extension RollbackCommand: ShortHelpCommand {
  static let namesOtherOptions = false
  static let commonOptions = [
    "--to", "--batch", "--message", "--if-version", "--no-wait", "--timeout", "--token-file", "--server",
    "--remote", "--repo", "--json",
  ]
}

extension Push: ShortHelpCommand {
  static let commonOptions = [
    "--keyspace", "--dry-run", "--verbose", "--follow", "--atomic", "--tag", "--exclude",
    "--no-delete", "--delete-anyway", "--file", "--server", "--login", "--tls-cert", "--tls-key", "--tls-ca",
    "--repo",
    "--base", "--json",
  ]
}

extension Pull: ShortHelpCommand {
  static let commonOptions = [
    "--keyspace", "--at", "--dry-run", "--verbose", "--follow",
    "--exclude", "--replace", "--delete", "--server", "--login", "--tls-cert", "--tls-key", "--tls-ca",
    "--repo",
    "--json",
  ]
}

extension MirrorCommand: ShortHelpCommand {
  static let commonOptions = [
    "--from", "--from-remote", "--to", "--to-remote", "--keyspace", "--follow", "--atomic", "--detach",
    "--delete-anyway", "--accept-loss", "--json",
  ]
}

extension Serve: ShortHelpCommand {
  static let commonOptions = [
    "--data-dir", "--listen", "--tls-cert", "--tls-key", "--tls-ca", "--insecure", "--node-id", "--peers",
    "--join", "--http",
  ]
}
