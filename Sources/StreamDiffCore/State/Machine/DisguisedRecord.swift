/// The replicated state that is stored as a record of another kind. Stored logs and states have it in that form.
///
/// Each record lies under a keyspace name, which is this raw value and a suffix. A keyspace of that name would share it.
package enum DisguisedRecord: String, CaseIterable, Sendable {
  /// An `Epoch` and a `PushMark` are `KeyspaceWriter` records.
  case epoch = ".epoch."
  case pushMark = ".unfinished."
  /// A `MirrorPage`, the nodes of a Redis Cluster, `RestoredVersions`, a `RestoreRecord` and `HeldExpiry` are
  /// control records of the kind `zones`.
  case mirrorHistory = ".mirror-history."
  case clusterNodes = ".cluster-nodes."
  case restoredVersions = ".restored-versions."
  case heldExpiry = ".held-expiry."
  /// A `StoreProof` is one too. It takes the name of its migrating keyspace, which must not be among the others.
  case storeProof = ""

  package func name(_ suffix: some CustomStringConvertible) -> KeyspaceName {
    guard let name = KeyspaceName("\(rawValue)\(suffix)") else {
      preconditionFailure("\(rawValue)\(suffix) is no keyspace name")
    }
    return name
  }

  package func reserves(_ name: KeyspaceName) -> Bool {
    self != .storeProof && name.description.utf8.starts(with: rawValue.utf8)
  }

  /// Why a keyspace of this name must not be created or migrated; `nil` if it may. The leader checks this before it
  /// proposes, because the state machine must replay stored logs unchanged.
  package static func refusal(of name: KeyspaceName) -> String? {
    guard name.description.utf8.first == UInt8(ascii: ".") else { return nil }
    return allCases.first { $0.reserves(name) }.map {
      "keyspace names that begin with \($0.rawValue) are reserved for the group's own records: choose another name"
    }
  }
}
