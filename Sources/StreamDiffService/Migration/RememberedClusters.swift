import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffStores

/// Keeps the nodes of each Redis Cluster in a control record, for the next leader and the next start of the server.
///
/// The record has the kind `zones` and a name derived from the store's address. It enters the group root.
extension MigrationEnvironment {
  private static func key(of address: String) -> ControlKey {
    ControlKey(
      kind: .zones, keyspace: DisguisedRecord.clusterNodes.name(CRC32C(Array(address.utf8)).rawValue))
  }

  private var keysInUse: Set<ControlKey> {
    Set(
      replica.store.controls.migrations.filter { !$0.record.isFinished }.map {
        Self.key(of: $0.record.plan.store)
      })
  }

  func clusterMemory(of address: String) -> ClusterMemory {
    let key = Self.key(of: address)
    return ClusterMemory(ClusterNodes(decoding: replica.store.controls[key] ?? [])) { nodes in
      Task { await remember(nodes.encode(), under: key) }
    }
  }

  /// After a failure, the next epoch's driver finds the record outdated and tries again.
  private func remember(_ nodes: [UInt8], under key: ControlKey) async {
    while !nodes.isEmpty, keysInUse.contains(key), replica.refusalToLead == nil {
      let update = ControlUpdate(key: key, expected: replica.store.controls[key], value: nodes)
      guard update.expected != nodes,
        case .refused(.controlChanged)? = try? await replica.propose(.control(update)).outcome
      else { return }
    }
  }

  /// Removes the records of addresses that no migration uses any longer.
  func forgetUnusedClusters() async {
    let controls = replica.store.controls
    for (key, value) in controls.records(of: .zones) {
      guard let name = key.keyspace, DisguisedRecord.clusterNodes.reserves(name), !keysInUse.contains(key),
        controls.migration(of: name) == nil
      else { continue }
      _ = try? await replica.propose(.control(ControlUpdate(key: key, expected: value, value: nil)))
    }
  }
}
