import Logging
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

extension StateView {
  /// Blocks.
  func topModes(of name: KeyspaceName) throws -> TopModeHistory {
    guard let reserved = keyspace(named: .reserved) else { return TopModeHistory() }
    return TopModeHistory(decoding: try get(TopModeHistory.key(of: name), in: reserved) ?? [])
  }
}

/// Records the `TopMode` of a push or a mirror's round. A mode narrows before the files arrive, and widens only after they have
/// replaced the private ones. A push with the recorded mode writes nothing.
extension Replica {
  /// Call it before the session of this hello.
  func narrowTopMode(for sender: Hello, on pool: ReadPool) async {
    guard let mode = sender.topMode, mode != .open else { return }
    await changeTopModes(of: sender.keyspace, on: pool) { history, view in
      let next: UInt64 = try view.version(of: sender.keyspace).map { $0.number.rawValue + 1 } ?? 0
      let present = history.mode(of: nil)
      let narrowed = present.intersection(mode)
      if narrowed != present { history.set(narrowed, from: next) }
    }
  }

  /// Call it after the session. It has no effect unless the keyspace has the sender's content.
  func settleTopMode(for sender: Hello, on pool: ReadPool) async {
    guard let mode = sender.topMode, let root = sender.root else { return }
    await changeTopModes(of: sender.keyspace, on: pool) { history, view in
      let head: UInt64? = try view.version(of: sender.keyspace)?.number.rawValue
      guard history.mode(of: head) != mode || history.mode(of: nil) != mode else { return }
      guard try ReplicaContent(forRootIn: view, keyspace: sender.keyspace).tree.root == root else { return }
      history.set(mode, from: head ?? 0)
    }
  }

  /// Call it after a drop.
  func forgetTopModes(of name: KeyspaceName) async {
    await changeTopModes(of: name, on: Self.historyReads) { history, _ in history = TopModeHistory() }
  }

  /// A failure is only logged, because a push that deletes files must work on a full disk.
  /// - Parameter change: may block.
  private func changeTopModes(
    of name: KeyspaceName, on pool: ReadPool,
    _ change: @escaping @Sendable (inout TopModeHistory, StateView) throws -> Void
  ) async {
    do {
      let changed: [UInt8]? = try await pool.run { [self] in
        let view = try view()
        let stored = try view.topModes(of: name)
        var history = stored
        try change(&history, view)
        return history == stored ? nil : history.encoded
      }
      guard let changed else { return }
      let operation = Operation(
        key: TopModeHistory.key(of: name), change: changed.isEmpty ? .delete : .put(value: changed))
      let operations = try EncodedOperations(operation.encode())
      _ = try await propose(
        .operations(OperationBatch(keyspace: .reserved, kind: .plain, operations: operations)))
    } catch {
      Logger(label: "streamdiff").warning(
        "cannot record whether the directory of keyspace \(name) is private: \(error)")
    }
  }
}
