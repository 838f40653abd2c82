import StreamDiffCore
import StreamDiffStorage
import StreamDiffTransport
import StreamDiffWire

/// Keeps a push from inheriting values that the last copy knows to be damaged. A comparison of digests cannot find them.
///
/// A refusal has the reason `knownDamage`, after which the sender heals what it can. Without known damage, nothing is read.
///
/// The list of known damage is bounded, and a restart loses it. If it may be incomplete, the gate has all of the
/// keyspace's newest content read instead; see `DamageMark`.
struct DamageGate: Sendable {
  let replica: Replica
  let keyspace: KeyspaceName
  let pool: ReadPool

  /// Checks the content that a push is about to compare with.
  func checkBeforePush() async throws {
    guard replica.store.keyspace(named: keyspace) != nil, let search = try await search() else { return }
    // Healing reads the same values, and reports its progress meanwhile.
    guard !search.readsAllEntries else { throw Self.refusal("keyspace \(keyspace) may have damaged values") }
    try await run(search)
  }

  /// Checks a complete draft. The push itself may have met the damage, in the base of a delta.
  func checkBeforePublishing() async throws {
    if let search = try await search() { try await run(search) }
  }

  /// Checks a retained version that stands in for a push, because it has the source's content.
  func check(_ version: VersionRead, in view: StateView, for request: PublishRequest) async throws {
    guard request.needsIntact, let search = try await search() else { return }
    if request.healsFirst, search.readsAllEntries {
      throw Self.refusal("keyspace \(keyspace) may have damaged values")
    }
    do {
      try await pool.run {
        guard let number = try version.pin(view, of: keyspace).version(of: keyspace)?.number else { return }
        try replica.store.checkKnownDamage(in: number, of: keyspace)
      }
    } catch let error as StorageError where error.code == .damaged {
      throw Self.refusal("\(replica.noting(error))")
    }
  }

  /// A member that is not the last copy repairs itself from another one.
  private func search() async throws -> DamageSearch? {
    guard replica.isLastCopy, !keyspace.isHidden else { return nil }
    // A start knows a missing pack, but not yet its files.
    if !replica.store.knownDamage.packs.isEmpty {
      do { _ = try await pool.run { try replica.store.recheckDamage() } } catch { replica.noteDamage(error) }
    }
    return DamageSearch(forKnownDamageIn: keyspace, of: replica.store)
  }

  private func run(_ search: DamageSearch) async throws {
    var search = search
    do {
      while !search.isComplete {
        if let value = try await replica.readPart(of: &search, on: pool).first { throw value.error }
      }
    } catch let error as StorageError where error.code == .damaged {
      throw Self.refusal("\(replica.noting(error))")
    }
    if search.readsAllEntries { replica.store.damagedFiles.removeUnlisted(in: keyspace) }
  }

  private static func refusal(_ message: String) -> GRPCStatus {
    GRPCStatus(.failedPrecondition, message, reason: .knownDamage)
  }
}
