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
  /// The key of the certificate, if the client has presented it on this connection.
  package let key: KeyID?
  /// Whether the key is that of a former member. Such a caller has no role.
  private let isBarred: Bool
  /// Whether the caller has the role `node`, or would have it without a bar.
  package let mayGreet: Bool

  private init(identity: CallerIdentity?, rights: Rights, key: KeyID? = nil, isBarred: Bool = false) {
    self.identity = identity
    self.rights = isBarred && !rights.isLockedOut ? Rights() : rights
    self.key = key
    self.isBarred = isBarred
    mayGreet = rights.allows(Permission(.node))
  }

  convenience init(_ identity: CallerIdentity, roles: RolesFile, key: KeyID? = nil, isBarred: Bool = false) {
    self.init(identity: identity, rights: roles.rights(of: identity), key: key, isBarred: isBarred)
  }

  /// Whether the caller may learn that its group is superseded. A barred or revoked member must, or it would keep serving.
  package var mayAskSuccession: Bool { mayGreet || isBarred || rights.isLockedOut && identity?.role == .node }

  /// Whether this caller may go on with all calls that were admitted for `earlier`.
  func covers(_ earlier: Caller) -> Bool { rights.covers(earlier.rights) && (mayGreet || !earlier.mayGreet) }

  /// Whether the caller has a token that this server has neither granted nor revoked.
  var isUnknownToken: Bool { rights == Rights() && TokenName(name) != nil }

  var name: String { identity?.description ?? "a cleartext client" }
  package var description: String { identity == nil ? name : "\(name) (\(rights))" }

  /// What to tell the holder of a revoked token or a barred key; `nil` for any other caller.
  var revocation: String? {
    if isBarred, !rights.isLockedOut {
      return
        "the key of \(name) is barred, because its member has left the group: use another key, or a token"
    }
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
