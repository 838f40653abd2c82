/// A line of `roles.conf` in the form that `invite` writes, or the listing of a member's key, which is only a record.
package struct TokenRule: Hashable, Sendable, CustomStringConvertible {
  package let name: TokenName
  /// `nil` unless the rule is a grant.
  package let purpose: TokenPurpose?
  package let isRevocation: Bool

  package init(granting name: TokenName, for purpose: TokenPurpose) {
    self.name = name
    self.purpose = purpose
    isRevocation = false
  }

  package init(revoking name: TokenName) {
    self.name = name
    purpose = nil
    isRevocation = true
  }

  /// Says that a member's key exists. No server obeys it, because the certificate holds the role.
  init(listing name: TokenName) {
    self.name = name
    purpose = nil
    isRevocation = false
  }

  /// - Returns: `nil` for any other line.
  init?(_ line: String) {
    let words = line.utf8.split(separator: UInt8(ascii: " ")).map { String(decoding: $0, as: UTF8.self) }
    guard let last = words.last, let name = TokenName(tokenOrKey: String(last.dropFirst("CN=".count))) else {
      return nil
    }
    let keyspace = words.count == 4 ? KeyspaceName(words[1]) : nil
    switch (words[0], keyspace, name.node) {
    case ("reader", let keyspace?, nil): self.init(granting: name, for: .deploying(keyspace))
    case ("operator", let keyspace?, nil): self.init(granting: name, for: .publishing(keyspace))
    case ("operator", nil, nil): self.init(granting: name, for: .operating)
    case ("node", nil, .some): self.init(listing: name)
    default: self.init(revoking: name)
    }
    guard description == line else { return nil }
  }

  package var isGrant: Bool { purpose != nil }
  package var isListing: Bool { !isGrant && !isRevocation }
  package var description: String {
    purpose?.grant(to: name) ?? (isRevocation ? name.denial : "node = CN=\(name)")
  }

  /// `nil` for a revocation.
  var role: AccessRole? {
    switch purpose {
    case .deploying: .reader
    case .publishing, .operating: .operator
    case nil: isRevocation ? nil : .node
    }
  }

  /// Empty for all keyspaces.
  var keyspaces: [KeyspaceName] {
    switch purpose {
    case .deploying(let keyspace), .publishing(let keyspace): [keyspace]
    case .operating, nil: []
    }
  }
}
