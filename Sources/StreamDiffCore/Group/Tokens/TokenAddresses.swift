/// The addresses in the tokens that `invite` has issued. They only lead to a warning or a question, so they are not signed.
///
/// `KeyspaceName.reserved` has the key `servers/NAME` for each token that names more than the first host, and for each
/// invitation of a member. Its value is the addresses, separated by commas.
package struct TokenAddresses: Sendable {
  package static let keyPrefix: [UInt8] = Array("servers/".utf8)

  private var addresses: [String: Set<String>] = [:]

  package init() {}

  package static func entry(for name: TokenName, naming servers: [String]) -> (key: [UInt8], value: [UInt8]) {
    (keyPrefix + Array(name.description.utf8), Array(servers.joined(separator: ",").utf8))
  }

  package mutating func insert(key: [UInt8], value: [UInt8]) {
    let name = String(decoding: key.dropFirst(Self.keyPrefix.count), as: UTF8.self)
    let servers = String(decoding: value, as: UTF8.self).lowercased().split(separator: ",")
    addresses[name] = Set(servers.map { String($0) })
  }

  /// Every address, each once.
  package var all: [String] { Set(addresses.values.joined()).sorted() }

  /// The valid tokens that name a member that leaves, and neither a member that remains nor an announced address.
  /// - Parameter now: seconds since 1970.
  package func stranded(
    among records: [TokenRecord], leaving: [PeerAddress], remaining: [PeerAddress], announced: [String],
    now: UInt64
  ) -> [TokenName] {
    let revoked = Set(records.filter(\.rule.isRevocation).map(\.rule.name))
    let keys = records.filter(\.rule.isListing)
    let lost = Set(leaving.map { $0.address.lowercased() })
    let kept = Set((remaining.map(\.address) + announced).map { $0.lowercased() })
    var names: Set<TokenName> = []
    for grant in records where grant.rule.isGrant && grant.dates.expires > now {
      let named =
        addresses[grant.rule.name.description]
        ?? Self.defaultAddresses(at: grant.dates.issued, among: leaving + remaining, keys: keys)
      if !named.isDisjoint(with: lost), named.isDisjoint(with: kept) { names.insert(grant.rule.name) }
    }
    return names.subtracting(revoked).sorted { $0.description < $1.description }
  }

  /// What a token without an entry names: the first host, and the members that were invited before it was issued.
  private static func defaultAddresses(at time: UInt64, among members: [PeerAddress], keys: [TokenRecord])
    -> Set<String>
  {
    let earlier = Set(keys.filter { $0.dates.issued < time }.compactMap(\.rule.name.node))
    let named = members.filter { $0.node == NodeID(1) || earlier.contains($0.node) }
    return Set(named.map { $0.address.lowercased() })
  }
}
