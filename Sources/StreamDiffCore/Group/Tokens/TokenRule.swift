/// A line of `roles.conf` in the form that `invite` writes.
package struct TokenRule: Hashable, Sendable, CustomStringConvertible {
  package let name: TokenName
  /// `nil` for a revocation.
  package let purpose: TokenPurpose?

  package init(granting name: TokenName, for purpose: TokenPurpose) {
    self.name = name
    self.purpose = purpose
  }

  package init(revoking name: TokenName) {
    self.name = name
    purpose = nil
  }

  /// - Returns: `nil` for any other line.
  init?(_ line: String) {
    let words = line.utf8.split(separator: UInt8(ascii: " ")).map { String(decoding: $0, as: UTF8.self) }
    guard let last = words.last, let name = TokenName(String(last.dropFirst("CN=".count))) else { return nil }
    self.name = name
    let keyspace = words.count == 4 ? KeyspaceName(words[1]) : nil
    switch (words[0], keyspace) {
    case ("reader", let keyspace?): purpose = .deploying(keyspace)
    case ("operator", let keyspace?): purpose = .publishing(keyspace)
    case ("operator", nil): purpose = .operating
    default: purpose = nil
    }
    guard description == line else { return nil }
  }

  package var isRevocation: Bool { purpose == nil }
  package var description: String { purpose?.grant(to: name) ?? name.denial }

  /// `nil` for a revocation.
  var role: AccessRole? {
    switch purpose {
    case .deploying: .reader
    case .publishing, .operating: .operator
    case nil: nil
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
