/// A log entry at which every member takes or deletes a snapshot.
///
/// Snapshots are not replicated state, so a member may ignore a mark. It is therefore logged as a batch without operations
/// and without a session, which no client can cause and which every release applies as a no-op. A new kind of entry would need
/// a feature level, and the first automatic snapshot would then prevent the rollback of an upgrade.
package enum SnapshotMark: Hashable, Sendable {
  case manual
  case automatic
  /// The index is between 1 and `LogIndex.maximum`.
  case delete(LogIndex)

  package init?(_ command: Command) {
    guard case .operations(let batch) = command, batch.operations.count == 0, batch.session == nil else {
      return nil
    }
    let marks: [Self] = [.manual, .automatic, .delete(LogIndex(batch.firstOrdinal.rawValue))]
    guard let mark = marks.first(where: { $0.label == batch.keyspace.description }) else { return nil }
    self = mark
  }

  package var command: Command {
    guard let name = KeyspaceName(label) else { preconditionFailure("\(label) is not a keyspace name") }
    var batch = OperationBatch(keyspace: name, kind: .plain, operations: .none)
    if case .delete(let index) = self { batch.firstOrdinal = Ordinal(index.rawValue) }
    return .operations(batch)
  }

  private var label: String {
    switch self {
    case .manual: "snapshot.manual"
    case .automatic: "snapshot.automatic"
    case .delete: "snapshot.delete"
    }
  }
}
