import StreamDiffCore
import StreamDiffReplica
import StreamDiffSync

extension Membership {
  /// The host names that the other members expect in this replica's certificate.
  /// - Returns: `nil` if the replica has no peers, and is not waiting for any.
  func certifiedHosts(_ configuration: ReplicaConfiguration) -> [String]? {
    let own: [String]
    if let members = peers.members.map({ network.readdressed($0) }) {
      guard members.members.count > 1, let member = members[network.node] else { return nil }
      own = [member.address]
    } else {
      let listed = configuration.peers.first { $0.node == network.node }
      own = [listed?.address, configuration.advertisedAddress].compactMap(\.self)
    }
    return own.compactMap { ServerAddress($0)?.host }
  }
}
