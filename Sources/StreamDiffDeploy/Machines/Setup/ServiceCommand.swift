package import StreamDiffCore

/// The `deploy` command in a unit. The unit is the only record of a service's flags, so any release may rewrite it.
package struct ServiceCommand: Hashable, Sendable {
  package struct Flag: Hashable, Sendable, CustomStringConvertible {
    private static let connectionNames: Set = [
      "--server", "--remote", "--token-file", "--login", "--zone", "--insecure", "--tls", "--tls-cert",
      "--tls-key", "--tls-ca", "--repo", "--from", "--trust", "--encrypt-key", "--header-file",
    ]

    package let name: String
    package let value: String?

    package var isForConnection: Bool { Self.connectionNames.contains(name) }
    var isRepeatable: Bool {
      ["--shared", "--disposable", "--exclude", "--exclude-from", "--path"].contains(name)
    }

    package var words: [String] {
      guard let value else { return [name] }
      return value.hasPrefix("-") ? ["\(name)=\(value)"] : [name, value]
    }

    /// One printable line, which Bash reads as `words`.
    package var description: String { words.map(Self.quoted).joined(separator: " ") }

    private static func quoted(_ word: String) -> String {
      if printable(word.utf8) == word { return shellCommandLine([word]) }
      let escaped = word.utf8.flatMap { "\\'".utf8.contains($0) ? [UInt8(ascii: "\\"), $0] : [$0] }
      return "$'\(printable(escaped))'"
    }
  }

  /// Flags without a value. Only an edited unit needs the list, because it may have NAME or DEST right after one.
  private static let switches: Set = [
    "--delete-anyway", "--insecure", "--login", "--json", "--or-newest", "--checksum", "--verbose",
    "--stop-on-mass-deletion",
  ]

  package let program: String
  package let target: ChannelReference
  package let destination: String
  package private(set) var flags: [Flag] = []

  package init(of unit: UnitFile) throws(UnitFile.Fault) {
    let words = try unit.command()
    guard let program = words.first, words.dropFirst().first == "deploy" else { throw .otherCommand }
    // These prefixes change how systemd reads or runs the command.
    guard let first = program.utf8.first, !"@-:+!|".utf8.contains(first) else { throw .otherCommand }
    var rest = words.dropFirst(2)
    var operands: [String] = []
    while let word = rest.popFirst(), word != "--" {
      if word.hasPrefix("-") {
        flags.append(try Self.flag(word, before: &rest))
      } else {
        operands.append(word)
      }
    }
    operands += rest
    guard operands.count == 2, let target = try? ChannelReference(operands[0]) else { throw .otherCommand }
    self.program = program
    self.target = target
    destination = operands[1]
  }

  /// The flags that are not for the connection.
  package var options: [Flag] { flags.filter { !$0.isForConnection } }

  /// Whether the service takes nothing but the version of its channel.
  package var followsChannel: Bool { !flags.contains { $0.name == "--or-newest" || $0.name == "--at" } }

  package func value(of name: String) -> String? { flags.last { $0.name == name }?.value }

  /// The saved flags that stay beside the given ones. A given flag replaces one of its name, unless that is repeatable.
  /// - Parameter given: the words of a command's flags, without those for the connection.
  package func options(keptBeside given: [String]) throws(UnitFile.Fault) -> [Flag] {
    var rest = given[...]
    var added: [Flag] = []
    while let word = rest.popFirst() { added.append(try Self.flag(word, before: &rest)) }
    return options.filter { saved in
      !added.contains { saved.isRepeatable ? $0 == saved : $0.name == saved.name }
    }
  }

  private static func flag(_ word: String, before rest: inout ArraySlice<String>) throws(UnitFile.Fault)
    -> Flag
  {
    let parts = word.unicodeScalars.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
    let name = String(parts[0])
    guard name.hasPrefix("--"), name != "--", isPlainWord(name) else { throw .otherCommand }
    if switches.contains(name) {
      guard parts.count == 1 else { throw .otherCommand }
      return Flag(name: name, value: nil)
    }
    if parts.count == 2 { return Flag(name: name, value: String(parts[1])) }
    guard rest.first?.hasPrefix("-") == false else { return Flag(name: name, value: nil) }
    return Flag(name: name, value: rest.removeFirst())
  }
}
