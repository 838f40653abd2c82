import StreamDiffCore
import StreamDiffStorage

/// Frees a single server whose log has an entry that damage in a versioned keyspace makes impossible to apply.
///
/// A drop cannot wait behind that entry. It is therefore logged, and applied before the replay. The entry is then refused like any
/// other for a keyspace that is gone.
enum StuckKeyspace {
  static func remedy(for name: KeyspaceName) -> String {
    "\(DamagedFile.remedy(in: name)), or delete all its versions with `streamdiff drop \(name)`"
  }

  /// Call it before Raft starts. It does nothing if the keyspace is gone already.
  static func drop(_ keyspace: KeyspaceRecord, from store: StateStore, _ log: WriteAheadLog)
    throws(StorageError)
  {
    guard store.keyspace(named: keyspace.name) == keyspace else { return }
    let command = Command.dropKeyspace(keyspace.name, id: keyspace.id)
    let index = log.lastIndex + 1
    var machine = StateMachine()
    var transaction = try store.transaction()
    guard try machine.apply(command, at: index, to: &transaction) == .none else { return }
    try log.append([LogEntry(index: index, term: log.lastTerm, encoded: command.encodeSharing())])
    try log.sync()
    try store.commit(transaction, appliedIndex: store.appliedIndex, term: store.appliedTerm)
    _ = try store.flush()
  }
}

extension Command {
  /// The keyspace whose versions the command changes.
  var versionedKeyspace: KeyspaceName? {
    switch self {
    case .draft(let batch): batch.keyspace
    case .version(let command): command.keyspace
    default: nil
    }
  }
}
