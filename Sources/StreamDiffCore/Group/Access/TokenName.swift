/// The common name of a token's certificate, such as `token-web-1-5f0c29ab`.
///
/// The prefix keeps a rule such as `reader = web-*` from matching a token. The random suffix keeps a new token from inheriting
/// the rules of an old one. `init(key:)` reads the names of members' keys, which are revoked in the same way.
package struct TokenName: Hashable, Sendable, CustomStringConvertible {
  package static let labelRule = "1 to \(labelBytes) of A-Z a-z 0-9 . _ - @"
  /// The name under which `invite` itself calls the members.
  package static let issuer: String = "streamdiff-invite"

  /// With the prefix and the suffix, this stays within the 64 characters of a common name.
  private static let labelBytes = 48
  private static let prefix = "token-"
  private static let suffixDigits = 8

  /// What the operator calls the token. Several tokens may have the same label.
  package let label: String
  let suffix: String
  /// The member for which a key was issued; `nil` for a token.
  package let node: NodeID?
  package let description: String

  /// - Parameter label: a valid label or the name of a keyspace, which is cut to fit.
  package init(label: String, using random: inout some RandomNumberGenerator) {
    self.label = String(label.prefix(Self.labelBytes))
    suffix = String(UInt32.random(in: 0x1000_0000 ... .max, using: &random), radix: 16)
    node = nil
    description = "\(Self.prefix)\(self.label)-\(suffix)"
  }

  /// - Returns: `nil` for the name of any other certificate.
  package init?(_ text: String) {
    guard text.hasPrefix(Self.prefix) else { return nil }
    label = String(
      decoding: text.utf8.dropFirst(Self.prefix.count).dropLast(Self.suffixDigits + 1), as: UTF8.self)
    suffix = String(decoding: text.utf8.suffix(Self.suffixDigits), as: UTF8.self)
    node = nil
    description = "\(Self.prefix)\(label)-\(suffix)"
    guard Self.isLabel(label), Self.isSuffix(suffix), description == text else { return nil }
  }

  /// Reads the name of a member's key. Its label is `member-N`.
  ///
  /// | name | key |
  /// |---|---|
  /// | `node` | that of the first host, from `init` |
  /// | `node-N-SUFFIX` | one from `init --renew` or `init --restore` |
  /// | `member-N-SUFFIX` | that of one invitation |
  /// | `member-N-*` | those of all invitations as node N, including those that have no record |
  package init?(key text: String) {
    let words = text.split(separator: "-", omittingEmptySubsequences: false).map { String($0) }
    var number: UInt64 = 1
    if text != "node" {
      guard words.count == 3, ["node", "member"].contains(words[0]) else { return nil }
      guard let named = UInt64(words[1]), named > 0, "\(named)" == words[1] else { return nil }
      guard Self.isSuffix(words[2]) || words[0] == "member" && words[2] == "*" else { return nil }
      number = named
    }
    label = "member-\(number)"
    suffix = words.count == 3 ? words[2] : ""
    node = NodeID(number)
    description = text
  }

  package init?(tokenOrKey text: String) {
    guard let name = TokenName(text) ?? TokenName(key: text) else { return nil }
    self = name
  }

  /// Names the key that a server gets from its own host's CA. No revocation of `member-N-*` covers it.
  package init(renewing node: NodeID, using random: inout some RandomNumberGenerator) {
    let suffix = TokenName(label: "", using: &random).suffix
    self.init(key: "node-\(node.rawValue)-\(suffix)")!
  }

  private static func isSuffix(_ text: String) -> Bool {
    text.utf8.count == suffixDigits && text.utf8.allSatisfy("0123456789abcdef".utf8.contains)
  }

  package static func isLabel(_ text: String) -> Bool {
    (1...labelBytes).contains(text.utf8.count)
      && text.utf8.allSatisfy { $0.isAlphanumeric || "._-@".utf8.contains($0) }
  }

  /// Whether the name stands for all invitations of a node.
  package var isPattern: Bool { suffix == "*" }
  package var identity: CallerIdentity {
    CallerIdentity(names: [.init(.common, description.utf8)], role: node == nil ? nil : .node)
  }

  /// The line of `roles.conf` that revokes the token. Removing its grant would not be enough, because `*` may match it too.
  package var denial: String { "deny = CN=\(self)" }

  /// The tokens that an operator may mean by a full name or a label. A label means a revoked token only if no other has it.
  package static func matching(_ text: String, among names: [TokenName], roles: RolesFile) -> [TokenName] {
    if let exact = names.first(where: { $0.description == text }) { return [exact] }
    let labelled = names.filter { $0.label == text }
    let active = labelled.filter { !roles.rights(of: $0.identity).isLockedOut }
    return active.isEmpty ? labelled : active
  }
}

/// What a token is for.
package enum TokenPurpose: Hashable, Sendable {
  case deploying(KeyspaceName)
  case publishing(KeyspaceName)
  case operating

  package var defaultLabel: String {
    switch self {
    case .deploying(let keyspace): "\(keyspace)"
    case .publishing(let keyspace): "\(keyspace)-ci"
    case .operating: "admin"
    }
  }

  /// `nil` for the lifetime of the CA. Nobody would notice that the token of an unattended machine has expired.
  package var defaultLifetime: Duration? {
    if case .deploying = self { nil } else { .seconds(365 * 86_400) }
  }

  /// The line of `roles.conf` that gives a token its rights.
  package func grant(to name: TokenName) -> String {
    switch self {
    case .deploying(let keyspace): "reader \(keyspace) = CN=\(name)"
    case .publishing(let keyspace): "operator \(keyspace) = CN=\(name)"
    case .operating: "operator = CN=\(name)"
    }
  }
}
