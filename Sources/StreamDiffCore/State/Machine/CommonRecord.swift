/// A record that the states of all whole replicas of a group have in common beside the entries of their keyspaces: of a keyspace, a
/// session, a writer or the members.
public struct CommonRecord: Hashable, Sendable {
  /// The key under which the state stores this record. Its bytes order the records.
  public var key: [UInt8]
  public var value: [UInt8]

  public init(key: [UInt8], value: [UInt8]) { (self.key, self.value) = (key, value) }
}
