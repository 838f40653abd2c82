package import StreamDiffFiles

/// The primaries and replicas that a Redis Cluster has announced. They lead to the cluster when the nodes in its address
/// are gone.
///
/// The encoding is one line `ID HOST:PORT` for each node.
package struct ClusterNodes: Equatable, Sendable {
  private struct Node: Hashable {
    let id: String
    let address: ServerAddress

    init?(id: some StringProtocol, address: ServerAddress?) {
      guard let address, !id.isEmpty, id.utf8.allSatisfy({ 0x21...0x7e ~= $0 }) else { return nil }
      self.id = String(id)
      self.address = address
    }

    var line: String { "\(id) \(address)\n" }
  }

  /// About 100 nodes, which fit a control record. Further ones are left out.
  private static let maximumBytes = 6 << 10

  /// Sorted, so that every node of a cluster gives the same list.
  private var nodes: [Node] = []

  package init() {}

  /// - Parameter reply: the reply of `node` to CLUSTER SLOTS.
  package init(_ reply: RedisReply, from node: ServerAddress) {
    self.init(
      reply.elements.flatMap { $0.elements.dropFirst(2) }.map(\.elements).filter { $0.count >= 3 }.compactMap
      {
        Node(id: $0[2].text, address: SlotMap.address(host: $0[0].text, port: $0[1].integer, from: node))
      })
  }

  /// Ignores lines that it cannot read.
  package init(decoding bytes: [UInt8]) {
    let lines = String(decoding: bytes, as: UTF8.self).split(separator: "\n").map { $0.split(separator: " ") }
    self.init(lines.filter { $0.count == 2 }.compactMap { Node(id: $0[0], address: ServerAddress($0[1])) })
  }

  private init(_ all: [Node]) {
    var bytes = 0
    for node in Set(all).sorted(by: { $0.line < $1.line }) {
      bytes += node.line.utf8.count
      if bytes <= Self.maximumBytes { nodes.append(node) }
    }
  }

  package var addresses: [ServerAddress] { nodes.map(\.address) }

  package func encode() -> [UInt8] { nodes.flatMap(\.line.utf8) }

  /// Whether both lists describe one cluster. Addresses do not show that, since other servers may have taken them.
  func sharesNode(with other: Self) -> Bool { !Set(nodes.map(\.id)).isDisjoint(with: other.nodes.map(\.id)) }
}

/// Carries a cluster's nodes from one driver to the next.
package struct ClusterMemory: Sendable {
  let remembered: ClusterNodes
  let remember: @Sendable (ClusterNodes) -> Void

  /// - Parameter remember: is called whenever the cluster announces other nodes.
  package init(
    _ remembered: ClusterNodes = ClusterNodes(),
    remember: @escaping @Sendable (ClusterNodes) -> Void = { _ in }
  ) {
    self.remembered = remembered
    self.remember = remember
  }
}
