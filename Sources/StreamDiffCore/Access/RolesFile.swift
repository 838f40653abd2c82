/// The rules of `roles.conf`, one on each line: `ROLE [KEYSPACE, …] = NAME, …` or `deny = NAME, …`.
///
/// The order of lines has no effect. `deny` overrides every other rule. Otherwise the rules that match a caller add up
/// and replace the role in its certificate. Only `deny` removes the role `node`, so `reader = *` cannot stop a group.
package struct RolesFile: Hashable, Sendable {
  package struct Problem: Error, Hashable, CustomStringConvertible {
    package let line: Int
    package let detail: String
    package var description: String { "line \(line): \(detail)" }
  }

  private struct Rule: Hashable, Sendable {
    /// `nil` for `deny`.
    let role: AccessRole?
    let keyspaces: [KeyspaceName]
    let patterns: [NamePattern]
  }

  private var rules: [Rule] = []

  package init() {}

  package init(_ bytes: [UInt8]) throws(Problem) {
    let text = bytes.dropFirst(bytes.starts(with: [0xef, 0xbb, 0xbf]) ? 3 : 0)
    let lines = text.split(separator: UInt8(ascii: "\n"), omittingEmptySubsequences: false)
    for (number, line) in zip(1..., lines) {
      let content = trimmed(line)
      guard String(validating: content, as: UTF8.self) != nil,
        content.allSatisfy({ $0 >= 0x20 || $0 == UInt8(ascii: "\t") })
      else { throw Problem(line: number, detail: "this is not text; save the file as UTF-8") }
      if content.isEmpty || content.first == UInt8(ascii: "#") { continue }
      rules.append(try Self.rule(content, line: number))
    }
  }

  package var count: Int { rules.count }

  package func rights(of identity: CallerIdentity) -> Rights {
    let matching = rules.filter { rule in
      rule.patterns.contains { pattern in identity.names.contains(where: pattern.matches) }
    }
    var rights = Rights()
    if let role = identity.role, matching.isEmpty || role == .node { rights.grant(role, in: []) }
    for rule in matching {
      guard let role = rule.role else { return .lockedOut }
      rights.grant(role, in: rule.keyspaces)
    }
    return rights
  }

  private static func rule(_ text: ArraySlice<UInt8>, line: Int) throws(Problem) -> Rule {
    let left = text.prefix { $0 != UInt8(ascii: "=") }
    let words = left.split { isBlank($0) || $0 == UInt8(ascii: ",") }.map { printable($0.prefix(160)) }
    guard left.count < text.count, let first = words.first else {
      throw Problem(line: line, detail: "expected ROLE [KEYSPACE, ...] = NAME, ...")
    }
    let role = AccessRole(rawValue: first)
    guard role != nil || first == "deny" else {
      throw Problem(line: line, detail: "'\(first)' is not reader, writer, operator, node or deny")
    }
    guard words.count == 1 || role == .reader || role == .writer else {
      throw Problem(line: line, detail: "only reader and writer can be limited to keyspaces")
    }
    var keyspaces: [KeyspaceName] = []
    for word in words.dropFirst() {
      guard let name = KeyspaceName(word) else {
        throw Problem(line: line, detail: "'\(word)' is not a keyspace name: 1 to 128 of A-Z a-z 0-9 . _ -")
      }
      keyspaces.append(name)
    }
    return Rule(
      role: role, keyspaces: keyspaces, patterns: try patterns(text.dropFirst(left.count + 1), line: line))
  }

  /// Reads names up to the end of the line or a comment.
  private static func patterns(_ text: ArraySlice<UInt8>, line: Int) throws(Problem) -> [NamePattern] {
    let quote = UInt8(ascii: "\"")
    var patterns: [NamePattern] = []
    var rest = trimmed(text)
    while true {
      let name: ArraySlice<UInt8>
      if rest.first == quote {
        name = rest.dropFirst().prefix { $0 != quote }
        guard name.count + 2 <= rest.count else { throw Problem(line: line, detail: "a quote is not closed") }
        rest = trimmed(rest.dropFirst(name.count + 2))
      } else {
        name = rest.prefix { !isBlank($0) && !",#\"'".utf8.contains($0) }
        rest = trimmed(rest.dropFirst(name.count))
      }
      patterns.append(try NamePattern(name, line: line))
      if rest.isEmpty || rest.first == UInt8(ascii: "#") { return patterns }
      guard rest.first == UInt8(ascii: ",") else {
        throw Problem(
          line: line, detail: "separate names with commas, and put double quotes around a name with spaces")
      }
      rest = trimmed(rest.dropFirst())
    }
  }
}

/// A name with an optional kind and at most one `*`, which stands for any text.
private struct NamePattern: Hashable, Sendable {
  private let kind: CallerIdentity.Name.Kind?
  private let head: [UInt8]
  /// What follows the `*`; `nil` without one.
  private let tail: [UInt8]?

  init(_ text: ArraySlice<UInt8>, line: Int) throws(RolesFile.Problem) {
    let (kind, value) = CallerIdentity.Name.Kind.split(text)
    guard !value.isEmpty else { throw .init(line: line, detail: "a name is missing") }
    let address = kind == nil || kind == .ip ? IPAddress(printable(value)) : nil
    // A misspelled prefix would match no caller, and a `deny` rule would silently have no effect.
    let separator = value.drop { !":=".utf8.contains($0) }
    guard kind != nil || address != nil || separator.isEmpty || separator.starts(with: "://".utf8) else {
      throw .init(
        line: line,
        detail: "'\(printable(text.prefix(160)))': the prefixes are CN=, DNS:, IP:, URI: and email:")
    }
    let canonical = Array((address?.description ?? printable(value)).utf8)
    let parts = canonical.split(separator: UInt8(ascii: "*"), omittingEmptySubsequences: false)
    guard parts.count <= 2 else { throw .init(line: line, detail: "a name can have only one *") }
    self.kind = kind
    head = Array(parts[0])
    tail = parts.count == 2 ? Array(parts[1]) : nil
  }

  func matches(_ name: CallerIdentity.Name) -> Bool {
    guard kind == nil || kind == name.kind else { return false }
    func folded(_ byte: UInt8) -> UInt8 {
      name.kind == .dns && (UInt8(ascii: "A")...UInt8(ascii: "Z")).contains(byte) ? byte | 0x20 : byte
    }
    func same(_ a: UInt8, _ b: UInt8) -> Bool { folded(a) == folded(b) }
    let bytes = name.value.utf8
    guard let tail else { return bytes.elementsEqual(head, by: same) }
    return bytes.count >= head.count + tail.count && bytes.starts(with: head, by: same)
      && bytes.reversed().starts(with: tail.reversed(), by: same)
  }
}

private func isBlank(_ byte: UInt8) -> Bool { " \t\r".utf8.contains(byte) }

private func trimmed(_ text: ArraySlice<UInt8>) -> ArraySlice<UInt8> {
  var text = text.drop(while: isBlank)
  while let last = text.last, isBlank(last) { text = text.dropLast() }
  return text
}
