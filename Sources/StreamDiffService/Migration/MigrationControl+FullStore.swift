import StreamDiffCore
import StreamDiffStores
import StreamDiffWire

/// What the operator's commands do about a store that is full or refuses all writes.
///
/// A full etcd also refuses deletions in a session, and may apply a failed put that was sent without one. If it was
/// full before the last election, the leader cannot fence it, and so refuses a cutover.
extension MigrationControl {
  /// Below the client's timeout for a command.
  private static let catchUpTime = Duration.seconds(30)

  private var store: (any ExternalStore)? { host.coordinator(of: keyspace.name)?.progress.link?.store }

  /// The ways out of an owning store that refused the fence; `nil` for any other store.
  func adviceForUnfencedStore(_ record: MigrationRecord) -> String? {
    guard record.owner == .store, let refusal = store?.fenceRefusal else { return nil }
    return "\(refusal). Or stop the store's direct writers and run "
      + "`streamdiff migrate rollback --accept-loss`, which copies the last changes and makes the group the owner without a fence"
  }

  /// Waits until the group has every write of an owning store that refused the fence.
  /// - Returns: `false` for any other store, and for one that has become unreachable.
  func catchUpWithUnfencedStore(_ record: MigrationRecord) async throws -> Bool {
    let deadline = ContinuousClock.now + Self.catchUpTime
    while let progress = host.coordinator(of: keyspace.name)?.progress, keyspace.record?.suspension == nil {
      // Just after an election, the leader has not tried to fence yet.
      if let link = progress.link {
        guard link.store.fenceRefusal != nil, (try? await link.store.refusesFence()) == true else {
          return false
        }
        if try await progress.catchUp() { return true }
      } else if progress.problem != nil {
        return false
      }
      guard .now < deadline else {
        throw GRPCStatus(
          .failedPrecondition,
          "the group lacks the last changes of \(record.plan.store): "
            + "\(progress.problem ?? "the leader is still reading it"); try again when the gate `copy` is open"
        )
      }
      try await Task.sleep(for: .milliseconds(50))
    }
    return false
  }

  /// Why the owning store refuses all writes, so that it can be neither fenced nor proved continuous.
  func writeRefusal(of record: MigrationRecord) async -> String? {
    guard record.owner == .store else { return nil }
    return try? await host.environment.withStore(record.plan) { try await $0.writeRefusal() }
  }

  /// Precedes an attempt to change the owner.
  /// - Returns: a warning if the store is full.
  func checkSpace(beforeSwitchTo side: MigrationSide) async throws -> [String] {
    guard let store, (try? await store.isFull()) == true else { return [] }
    guard side == .store else {
      return [
        "\(store.address) is full, so the group's writes cannot flow back to it. Until it has space, a rollback is "
          + "not possible after such a write, and `streamdiff migrate finish` needs --force."
      ]
    }
    guard store.address.kind == .redis else {
      throw GRPCStatus(
        .failedPrecondition,
        "\(store.address) is full and would refuse every write: free space, then run `etcdctl alarm disarm`")
    }
    return ["\(store.address) is full, and refuses puts until it has space."]
  }
}
