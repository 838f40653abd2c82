import NIOCore
import StreamDiffCore
import StreamDiffReplica
import StreamDiffFiles
import StreamDiffTransport
import StreamDiffWire

/// Sends the batches of a `ReportLedger`. Each other member has its own task and connection, so none waits for a slow one.
struct ReportSharer: Sendable {
  static let path: String = "/streamdiff.v1.Rollout/Share"
  /// Longer than a follower waits for its answer, so that a busy group does not look cut off and send its followers away.
  private static let callTimeout: Duration = .seconds(10)
  /// The reports that arrive in this pause share the next batch.
  private static let batchPause: Duration = .milliseconds(10)
  /// The ledger drops its expired orders when it is configured, so that also happens while the members stay the same.
  private static let expiryInterval: Duration = .seconds(1)

  let replica: Replica
  let store: ReportStore
  let dialer: Dialer

  /// Shares until the task is cancelled. The ledger knows the group when this returns.
  /// - Parameter coordinator: runs for as long.
  func start(beside coordinator: BatchCoordinator) -> Task<Void, any Error> {
    store.configure(for: replica)
    return Task {
      async let _ = coordinator.run()
      var senders: [NodeID: Task<Void, any Error>] = [:]
      defer { for sender in senders.values { sender.cancel() } }
      while true {
        let members = replica.committedMembers.withLock { $0 }
        store.configure(for: replica)
        let peers = store.withLedger { ledger, _ in ledger.peers }
        for node in Set(senders.keys).subtracting(peers) { senders.removeValue(forKey: node)?.cancel() }
        for node in peers where senders[node] == nil { senders[node] = Task { try await share(with: node) } }
        // A member that dies before its first batch leaves the list of machines incomplete.
        try await withDeadline(.now + Self.expiryInterval) {
          try await replica.committedMembers.waitUnlessCancelled { $0 == members ? nil : () }
        }
      }
    }
  }

  private func share(with node: NodeID) async throws {
    // An earlier task may have left a batch without an answer.
    store.update { ledger, _ in ledger.restartLink(to: node) }
    var connection: RPCClient?
    while true {
      try await store.waitToSend(to: node)
      try Task.checkCancellation()
      if let batch = store.withLedger({ $0.nextBatch(for: node, now: $1) }) {
        do {
          let receipt = try await send(batch, on: &connection)
          try Task.checkCancellation()
          store.update(adding: receipt.orders) { $0.received(receipt, from: node, now: $1) }
        } catch {
          try Task.checkCancellation()
          store.update { ledger, _ in ledger.failed(toReach: node) }
          connection = nil
        }
      }
      let isIdle = store.withLedger { ledger, _ in !ledger.isUrgent(node) && ledger.pause(before: node) == nil
      }
      if isIdle { connection = nil }
      try await Task.sleep(for: Self.batchPause)
    }
  }

  private func send(_ batch: ReportBatch, on connection: inout RPCClient?) async throws -> ReportReceipt {
    let request = ShareRequest(batch).encode()
    func call(_ peer: RPCClient) async throws -> ReportReceipt {
      try ShareResponse(decoding: try await peer.unary(Self.path, request, timeout: Self.callTimeout)).receipt
    }
    if let connection {
      // The member may have restarted since the last batch.
      do { return try await call(connection) } catch let error as RPCError
        where error.status.code == .unavailable
      {}
    }
    guard let group = replica.members, let member = group[batch.receiver] else {
      throw ClientFailure(.unreachable, "it has left the group")
    }
    let peer = try await dialer.connect(toMemberAt: member.address, of: group.group)
    connection = peer
    return try await call(peer)
  }
}
