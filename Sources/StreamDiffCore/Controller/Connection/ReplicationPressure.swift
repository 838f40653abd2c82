/// How far a member's downloads have to yield to its replication.
///
/// A connection yields only while its own packets queue in the network, so clients on other links keep their speed.
package enum ReplicationPressure: Sendable {
  case low
  /// Replication queues in the network. A download keeps its own queue short, but still competes with other programs.
  case delayed
  /// Replication also carries a transfer. A download leaves most of the link to it.
  case transferring
}
