/// A replica as `--peers` names it.
public struct PeerAddress: Hashable, Sendable {
  public var node: NodeID
  /// HOST:PORT
  public var address: String

  public init(node: NodeID, address: String) { (self.node, self.address) = (node, address) }

  /// The replica as the option `--peers` writes it: N=HOST:PORT.
  var flag: String { "\(node.rawValue)=\(address)" }
}
