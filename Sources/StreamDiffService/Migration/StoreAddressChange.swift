import Logging
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffStores
import StreamDiffWire

/// The part of `migrate start` that gives a migration another address of its store.
struct StoreAddressChange {
  private let keyspace: MigratingKeyspace
  private let record: MigrationRecord
  private let address: String
  /// Whether the store lacks writes that a running migration relies on. The operator has accepted that.
  let losesWrites: Bool

  /// Checks, without writing, that `store` is the migration's store.
  init(
    to store: any ExternalStore, of record: MigrationRecord, in keyspace: MigratingKeyspace, acceptsLoss: Bool
  )
    async throws
  {
    let claim = StoreClaim(record)
    guard try await store.holdsGuard(of: claim) else {
      throw GRPCStatus(
        .failedPrecondition,
        "keyspace \(keyspace.name) is already migrating with \(record.plan.store), and \(store.address) is another store: "
          + "it lacks this migration's guard key. To use it, finish the migration and start a new one")
    }
    // The proof is read first, because the coordinator may raise the mark meanwhile.
    let proof = keyspace.replica.store.controls.storeProof(of: keyspace.name)
    var losesWrites = false
    if let proof, proof.belongs(to: record), record.owner == .store, record.usesStore {
      var seen = try await store.observe(claim, raising: nil)
      // Without a fence the servers have no ids, so their eviction counters cannot be compared.
      seen.servers = []
      losesWrites = proof.verdict(on: seen, since: nil, token: .max, owner: .store) == .broken(.lostWrites)
    }
    guard !losesWrites || acceptsLoss else {
      throw GRPCStatus(
        .failedPrecondition,
        "keyspace \(keyspace.name) would lose data: \(store.address) lacks writes that the group copied from "
          + "\(record.plan.store) or acknowledged. --accept-loss makes the group follow it; "
          + "`streamdiff migrate rollback --accept-loss` keeps the group's copy instead")
    }
    self.keyspace = keyspace
    self.record = record
    self.address = store.address.description
    self.losesWrites = losesWrites
  }

  /// Call it while the keyspace has no coordinator. The next one judges the store again when it fences it.
  func commit() async throws {
    let update = try keyspace.existingRecord().update(of: keyspace.name, toStore: address)
    switch try await keyspace.replica.propose(.control(update)).outcome {
    case .refused(.controlChanged): throw MigrationSuperseded()
    case .refused(let refusal): throw GRPCStatus(.failedPrecondition, "\(refusal)")
    default: keyspace.log(.notice, "the store's address changed from \(record.plan.store) to \(address)")
    }
  }
}
