/// What a verified certificate says about its holder.
package struct CallerIdentity: Hashable, Sendable, CustomStringConvertible {
  /// The common name of a certificate, or one of its subject alternative names.
  package struct Name: Hashable, Sendable, CustomStringConvertible {
    /// The raw value is the prefix that selects the kind in `roles.conf`.
    package enum Kind: String, CaseIterable, Sendable {
      case common = "CN="
      case dns = "DNS:"
      case ip = "IP:"
      case uri = "URI:"
      case email = "email:"

      /// Splits off the prefix of `text`, if it has one.
      static func split(_ text: ArraySlice<UInt8>) -> (kind: Kind?, value: ArraySlice<UInt8>) {
        let kind = allCases.first { text.starts(with: $0.rawValue.utf8) }
        return (kind, text.dropFirst(kind?.rawValue.utf8.count ?? 0))
      }
    }

    package let kind: Kind
    /// Has no control characters, so it cannot forge a log line or another name of a forwarded identity.
    package let value: String

    package init(_ kind: Kind, _ bytes: some Sequence<UInt8>) {
      self.kind = kind
      value = printable(bytes)
    }

    package var description: String { kind.rawValue + value }
  }

  package let names: [Name]
  /// The role in the certificate, if its CA may assign roles.
  package let role: AccessRole?

  package init(names: [Name], role: AccessRole?) {
    self.names = names
    self.role = role
  }

  package var description: String { names.first?.value ?? "a certificate without a name" }

  /// The form in which a follower passes the identity to its leader: the role or `-`, then one name on each line.
  package var encoded: [UInt8] {
    Array(([role?.rawValue ?? "-"] + names.map(\.description)).joined(separator: "\n").utf8)
  }

  package init?(encoded: [UInt8]) {
    let lines = encoded.split(separator: UInt8(ascii: "\n"), omittingEmptySubsequences: false)
    let first = String(decoding: lines[0], as: UTF8.self)
    let role = AccessRole(rawValue: first)
    guard role != nil || first == "-" else { return nil }
    var names: [Name] = []
    for line in lines.dropFirst() {
      guard case (let kind?, let value) = Name.Kind.split(line) else { return nil }
      names.append(Name(kind, value))
    }
    self.init(names: names, role: role)
  }
}
