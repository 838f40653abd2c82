import StreamDiffCore

/// Replicas 1, 2, … with directories of the same numbers, and their hellos.
enum GroupFixture {
  static func directory(_ number: UInt64) -> DirectoryID { DirectoryID(high: 0xd, low: number) }
  static func group(_ number: UInt64) -> GroupID { GroupID(high: 0xa, low: number) }

  static func peers(_ nodes: UInt64...) -> [PeerAddress] {
    nodes.map { PeerAddress(node: NodeID($0), address: "host-\($0):7400") }
  }

  static func members(_ nodes: UInt64..., group number: UInt64 = 1, version: UInt64 = 0) -> GroupMembers {
    GroupMembers(
      group: group(number), version: version,
      members: nodes.map {
        GroupMember(node: NodeID($0), directory: directory($0), address: "host-\($0):7400")
      })
  }

  /// - Parameter directory: the node's own number unless the replica is not who it says.
  static func hello(
    _ node: UInt64, directory number: UInt64? = nil, process: UInt64? = nil, group: GroupMembers? = nil,
    peers: [PeerAddress] = peers(1, 2, 3), held: Promise = .none
  ) -> PeerHello {
    let number = number ?? node
    return PeerHello(
      node: NodeID(node), directory: directory(number), process: process ?? 100 + number, group: group,
      peers: peers, held: held)
  }

  static func promise(_ term: UInt64, _ through: UInt64) -> Promise {
    Promise(term: Term(term), through: LogIndex(through))
  }
}
