/// The rules of `roles.conf`, one on each line: `ROLE [KEYSPACE, …] = NAME, …` or `deny = NAME, …`.
///
/// The order of lines has no effect. `deny` overrides every other rule. Otherwise the rules that match a caller add up
/// and replace the role in its certificate. Only `deny` removes the role `node` or that of `invite`, so `reader = *`
/// cannot stop a group or its growth.
package struct RolesFile: Hashable, Sendable {
  package typealias Problem = ConfigurationText.Problem

  private struct Rule: Hashable, Sendable {
    let line: Int
    /// `nil` for `deny`.
    let role: AccessRole?
    let keyspaces: [KeyspaceName]
    let patterns: [NamePattern]

    /// A `deny` rule ignores case, so that a slip in its spelling does not leave a caller in.
    func matches(_ pattern: NamePattern, anyOf names: [CallerIdentity.Name]) -> Bool {
      names.contains { pattern.matches($0, ignoringCase: role == nil) }
    }
  }

  /// The position of a pattern in `rules`.
  private struct Position: Hashable, Sendable {
    let rule: Int
    let pattern: Int
  }

  private var rules: [Rule] = []
  /// The patterns without a `*`, so that a caller's rights cost the same for any number of them.
  private var exact: [String: [Position]] = [:]
  private var wildcards: [Position] = []
  /// The lines that have the form of `invite`, in order and without repetitions.
  private(set) var tokenRules: [TokenRule] = []
  private var tokenRuleSet: Set<TokenRule> = []
  /// The last stamp in the file. Without one, no replicated grant applies.
  package private(set) var stamp: RolesStamp?
  private(set) var stampLines: Set<Int> = []

  package init() {}

  package init(_ bytes: [UInt8]) throws(Problem) {
    for (number, line) in zip(1..., try ConfigurationText.lines(of: bytes)) {
      let content = Array(ConfigurationText.withPlainSpaces(line).utf8)[...].trimming(while: isBlank)
      guard content.allSatisfy({ $0 >= 0x20 }) else {
        throw Problem(line: number, detail: "this is not text; save the file as UTF-8")
      }
      let text = String(decoding: content, as: UTF8.self)
      if let found = RolesStamp(text) {
        stamp = found
        stampLines.insert(number)
      } else if let rule = TokenRule(text), !rule.isListing {
        add(rule, line: number)
      } else if !content.isEmpty, content.first != UInt8(ascii: "#") {
        append(try Self.rule(content, line: number))
      }
    }
  }

  func contains(_ rule: TokenRule) -> Bool { tokenRuleSet.contains(rule) }

  /// - Parameter line: 0 for a rule that is not from the file.
  mutating func add(_ rule: TokenRule, line: Int = 0) {
    if tokenRuleSet.insert(rule).inserted { tokenRules.append(rule) }
    append(Rule(line: line, role: rule.role, keyspaces: rule.keyspaces, patterns: [NamePattern(rule.name)]))
  }

  private mutating func append(_ rule: Rule) {
    for (index, pattern) in rule.patterns.enumerated() {
      let position = Position(rule: rules.count, pattern: index)
      if let keys = pattern.indexKeys {
        for key in keys { exact[key, default: []].append(position) }
      } else {
        wildcards.append(position)
      }
    }
    rules.append(rule)
  }

  package var count: Int { rules.count }

  /// Ignores comments and the numbers of lines.
  package func hasSameRules(as other: RolesFile) -> Bool {
    rules.elementsEqual(other.rules) {
      ($0.role, $0.keyspaces, $0.patterns) == ($1.role, $1.keyspaces, $1.patterns)
    }
  }

  package func rights(of identity: CallerIdentity) -> Rights {
    let named = identity.names.flatMap(NamePattern.indexKeys(of:)).flatMap { exact[$0] ?? [] }
    let matching = (named + wildcards).compactMap { position -> Rule? in
      let rule = rules[position.rule]
      return rule.matches(rule.patterns[position.pattern], anyOf: identity.names) ? rule : nil
    }
    var rights = Rights()
    let keepsRole = identity.role == .node || identity.names.first?.value == TokenName.issuer
    if let role = identity.role, matching.isEmpty || keepsRole { rights.grant(role, in: []) }
    for rule in matching {
      guard let role = rule.role else { return .lockedOut }
      rights.grant(role, in: rule.keyspaces)
    }
    return rights
  }

  /// The names that match none of these callers, which may be misspelled.
  package func names(matchingNoneOf identities: [CallerIdentity]) -> [Problem] {
    let names = identities.flatMap(\.names)
    return rules.flatMap { rule in
      rule.patterns.filter { !rule.matches($0, anyOf: names) }.map {
        Problem(line: rule.line, detail: "'\($0.text)' matches no certificate")
      }
    }
  }

  private static func rule(_ text: ArraySlice<UInt8>, line: Int) throws(Problem) -> Rule {
    let left = text.prefix { $0 != UInt8(ascii: "=") }
    if let advice = ConfigurationText.invisibleCharacter(in: printable(left)) {
      throw Problem(line: line, detail: advice)
    }
    let words = left.split { isBlank($0) || $0 == UInt8(ascii: ",") }.map { printable($0.prefix(160)) }
    guard left.count < text.count, let first = words.first else {
      throw Problem(line: line, detail: "expected ROLE [KEYSPACE, ...] = NAME, ...")
    }
    let role = AccessRole(rawValue: first)
    guard role != nil || first == "deny" else {
      throw Problem(line: line, detail: "'\(first)' is not reader, writer, operator, node or deny")
    }
    guard words.count == 1 || role != nil && role != .node else {
      throw Problem(line: line, detail: "only reader, writer and operator can be limited to keyspaces")
    }
    var keyspaces: [KeyspaceName] = []
    for word in words.dropFirst() {
      guard let name = KeyspaceName(word) else {
        throw Problem(line: line, detail: "'\(word)' is not a keyspace name: 1 to 128 of A-Z a-z 0-9 . _ -")
      }
      keyspaces.append(name)
    }
    return Rule(
      line: line, role: role, keyspaces: keyspaces,
      patterns: try patterns(text.dropFirst(left.count + 1), line: line))
  }

  /// Reads names up to the end of the line or a comment.
  private static func patterns(_ text: ArraySlice<UInt8>, line: Int) throws(Problem) -> [NamePattern] {
    let quote = UInt8(ascii: "\"")
    var patterns: [NamePattern] = []
    var rest = text.trimming(while: isBlank)
    while true {
      let name: ArraySlice<UInt8>
      let isQuoted = rest.first == quote
      if isQuoted {
        name = rest.dropFirst().prefix { $0 != quote }
        guard name.count + 2 <= rest.count else { throw Problem(line: line, detail: "a quote is not closed") }
        rest = rest.dropFirst(name.count + 2).trimming(while: isBlank)
      } else {
        name = rest.prefix { !isBlank($0) && !",#\"'".utf8.contains($0) }
        rest = rest.dropFirst(name.count).trimming(while: isBlank)
      }
      guard isQuoted || rest.first != UInt8(ascii: "'") else {
        throw Problem(line: line, detail: "put double quotes around a name, not single quotes")
      }
      patterns.append(try NamePattern(name, isQuoted: isQuoted, line: line))
      if rest.isEmpty || rest.first == UInt8(ascii: "#") { return patterns }
      guard rest.first == UInt8(ascii: ",") else {
        throw Problem(
          line: line, detail: "separate names with commas, and put double quotes around a name with spaces")
      }
      rest = rest.dropFirst().trimming(while: isBlank)
    }
  }
}

private func isBlank(_ byte: UInt8) -> Bool { byte == UInt8(ascii: " ") }
