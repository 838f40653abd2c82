package import StreamDiffCore
package import StreamDiffWire

/// Keeps a connection's calls from a group that the client knows to be superseded. `group.proto` specifies the metadata.
package struct GroupCheck: Sendable {
  /// What the head of a response says about the server's group.
  package struct Claim: Equatable, Sendable {
    /// The text of a `GroupStanding`.
    package let standing: String?
    /// The value of `GroupStanding.sitesField`.
    package let sites: String?
    /// The text of an `AddressList`.
    package let addresses: String?

    /// - Returns: `nil` if the head names no group.
    init?(_ fields: [HeaderField]) {
      standing = fields[first: GroupStanding.field]
      sites = fields[first: GroupStanding.sitesField]
      addresses = fields[first: AddressSource.field]
      guard standing != nil || addresses != nil else { return nil }
    }
  }

  /// Each call carries it, so that such a group refuses the call before it runs.
  let request: HeaderField
  /// Runs on the connection's loop when the claim changes. Its result ends each call that the server has not refused itself.
  let objection: @Sendable (Claim) -> GRPCStatus?

  package init(knowing known: GroupSuccession, objection: @escaping @Sendable (Claim) -> GRPCStatus?) {
    request = HeaderField(GroupStanding.field, known.text)
    self.objection = objection
  }
}

extension TLSCredentials {
  /// Identifies the first CAs, whether they come from a token or from a file. A rotation has two, and the system has hundreds.
  package var authorityDigests: [Digest] {
    contexts.authorities.certificates.prefix(4).map { SHA256.digest($0.der) }
  }
}
