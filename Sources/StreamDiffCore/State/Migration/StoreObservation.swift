/// The counter that a coordinator keeps on each shard of a store. No value is written twice, so two branches of a
/// store's history never reach the same one.
package struct StoreMark: Hashable, Comparable, Sendable {
  private static let digits = 20

  /// The fencing token of the epoch that wrote the mark.
  package let token: UInt64
  package let count: UInt64

  package init(token: UInt64, count: UInt64) {
    self.token = token
    self.count = count
  }

  package static func < (left: Self, right: Self) -> Bool {
    (left.token, left.count) < (right.token, right.count)
  }

  /// Both numbers in 20 digits each, so that marks compare as text.
  package var text: [UInt8] {
    [token, count].flatMap {
      (String(repeating: "0", count: Self.digits) + String($0)).utf8.suffix(Self.digits)
    }
  }

  package init?(text: [UInt8]) {
    guard let token = UInt64(String(decoding: text.prefix(Self.digits), as: UTF8.self)),
      let count = UInt64(String(decoding: text.dropFirst(Self.digits), as: UTF8.self))
    else { return nil }
    self.init(token: token, count: count)
    guard self.text == text else { return nil }
  }
}

/// What a coordinator finds when it reads or advances a store's marks.
package struct StoreObservation: Hashable, Sendable {
  /// The eviction counters of one Redis primary.
  package struct Server: Hashable, Sendable {
    package enum Policy: UInt8, Sendable {
      case noEviction
      /// Evicts only keys with a TTL, which are not migrated.
      case volatile
      case allKeys
    }

    /// A checksum of the run id. The counters start again with each run.
    package var id: UInt32
    package var policy: Policy
    package var evictedKeys: UInt64
    /// How often the configuration was changed.
    package var reconfigurations: UInt64

    package init(id: UInt32, policy: Policy, evictedKeys: UInt64, reconfigurations: UInt64 = 0) {
      self.id = id
      self.policy = policy
      self.evictedKeys = evictedKeys
      self.reconfigurations = reconfigurations
    }
  }

  /// For each shard, the mark that it held before this observation; `nil` if it had none.
  package var marks: [StoreMark?]
  /// Whether the store accepted the write of a new mark. A full etcd does not.
  package var isAdvanced: Bool
  /// Read after the marks. If two observations agree in it, all requests between them went to one branch of the history.
  package var incarnation: String
  /// Read after the marks. Empty for etcd.
  package var servers: [Server]
  /// A server that was taken for a primary but is a replica.
  package var replica: String?
  /// The revision of etcd, if the mark was read with a request of its own. It always is if etcd is full.
  package var revision: UInt64?

  package init(
    marks: [StoreMark?], isAdvanced: Bool, incarnation: String, servers: [Server] = [], replica: String? = nil
  ) {
    self.marks = marks
    self.isAdvanced = isAdvanced
    self.incarnation = incarnation
    self.servers = servers
    self.replica = replica
  }
}
