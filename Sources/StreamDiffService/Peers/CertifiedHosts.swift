import StreamDiffCore
import StreamDiffReplica
import StreamDiffFiles

extension Membership {
  /// The host names that the other members expect in this replica's certificate.
  /// - Returns: `nil` if the replica has no peers, and is not waiting for any.
  func certifiedHosts(_ configuration: ReplicaConfiguration) -> [String]? {
    guard let members = peers.members.map({ network.readdressed($0) }) else {
      return configuration.ownHosts(as: network.node)
    }
    guard members.members.count > 1, let member = members[network.node] else { return nil }
    return [member.address].compactMap { ServerAddress($0)?.host }
  }
}

extension ReplicaConfiguration {
  /// The host names that `--peers` and `--advertise` give this replica.
  func ownHosts(as node: NodeID?) -> [String] {
    let listed = peers.first { $0.node == node }
    return [listed?.address, advertisedAddress].compactMap(\.self).compactMap { ServerAddress($0)?.host }
  }
}
