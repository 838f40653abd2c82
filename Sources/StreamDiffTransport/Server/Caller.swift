package import StreamDiffCore
package import StreamDiffWire

/// The client on whose behalf a call runs.
package final class Caller: Sendable, CustomStringConvertible {
  /// A cleartext client of a server that accepts cleartext.
  static let unrestricted = Caller(identity: nil, rights: .all)
  /// A client that has not proved who it is to a server that requires TLS.
  static let unauthenticated = Caller(identity: nil, rights: Rights())

  /// The header in which a node names the client whose call it forwards.
  package static let header = "streamdiff-caller-bin"
  /// The value of that header for a client without a certificate.
  static let anonymous = Array("cleartext".utf8)

  package let identity: CallerIdentity?
  package let rights: Rights

  private init(identity: CallerIdentity?, rights: Rights) {
    self.identity = identity
    self.rights = rights
  }

  convenience init(_ identity: CallerIdentity, roles: RolesFile) {
    self.init(identity: identity, rights: roles.rights(of: identity))
  }

  var name: String { identity?.description ?? "a cleartext client" }
  package var description: String { identity == nil ? name : "\(name) (\(rights))" }

  /// What to tell the holder of a revoked token; `nil` for any other caller.
  var revocation: String? {
    guard rights.isLockedOut, TokenName(name) != nil else { return nil }
    return "\(name) has been revoked: get a new token from `streamdiff invite` on the server"
  }

  /// The metadata with which a node forwards a call of this caller.
  package var forwarded: Metadata {
    Metadata(fields: [
      HeaderField(Self.header, Base64.encode(identity?.encoded ?? Self.anonymous, isPadded: false))
    ])
  }
}
