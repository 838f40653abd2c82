import StreamDiffCore
import StreamDiffStorage

/// Finds out why the state of a stopped directory has withdrawn. The log stores unreadable bytes and a wrong root alike, and
/// a stored directory may have no note beside it.
struct WithdrawalReview {
  private enum Comparison { case agrees, differs, neverJudged, unknown }

  /// No mark or verdict is longer.
  private static let verdictBytes: Int = 256
  private static let readBytes: Int = 4 << 20

  let log: WriteAheadLog
  let directory: DataDirectory
  let configuration: ReplicaConfiguration

  private var notes: DirectoryNotes {
    DirectoryNotes(path: directory.path, fileSystem: configuration.fileSystem)
  }

  /// - Returns: `nil` if the state serves.
  func cause() throws(StorageError) -> WithdrawalCause? {
    guard log.state.condition == .damaged else { return log.state.needsCopy ? .leftBehind : nil }
    let noted = notes.withdrawal.flatMap { $0.state == log.state.number ? $0.cause : nil }
    if let noted, noted != .unreadable { return noted }
    guard try !isMarkedAsStandIn() else { return .unknown }
    if noted != nil { return noted }
    guard let store = try? ReplicaRecovery.openState(beside: log, directory, configuration) else {
      return .unknown
    }
    defer { try? store.close() }
    let cause: WithdrawalCause =
      switch try compare(store) {
      case .agrees: .unreadable
      case .differs: .diverged
      case _ where try mayBeStandIn(store): .unknown
      case .neverJudged: .unreadable
      // A verdict needs a majority, so the only voter cannot differ from one.
      case .unknown where try !directory.hasOtherVoters(configuration.fileSystem): .unreadable
      case .unknown: try hasDamage(store) ? .unreadable : .unknown
      }
    if cause != .unknown { notes.note(cause, ofState: log.state.number) }
    return cause
  }

  private func isMarkedAsStandIn() throws(StorageError) -> Bool {
    let names = try configuration.fileSystem.names(in: directory.statePath(log.state.number))
    return log.firstIndex > LogIndex(1) && names.contains(ReplicaRecovery.standInMark)
  }

  /// A stored stand-in may have no mark. It lacks the epochs from before the log's first entry, and the state that it has
  /// replaced is usually still beside it.
  private func mayBeStandIn(_ store: StateStore) throws(StorageError) -> Bool {
    guard log.firstIndex > LogIndex(1) else { return false }
    let prefix = directory.statePath(log.state.number).dropFirst(directory.path.count + 1) + "-damaged-"
    let hasPredecessor = try configuration.fileSystem.names(in: directory.path).contains {
      $0.hasPrefix(prefix)
    }
    return hasPredecessor || !store.history.epochs.epochs.contains { $0.start < log.firstIndex }
  }

  /// Compares the state's root with the last verdict that it can reach.
  private func compare(_ store: StateStore) throws(StorageError) -> Comparison {
    let (verdicts, changes) = try readLog()
    // A verdict proves that its mark is committed. Damage may stop the replay before it.
    if let last = verdicts.last { try? IndexSkip.replay(log, into: store, through: last.entry.index) }
    let applied = store.appliedIndex
    guard let verdict = verdicts.last(where: { $0.entry.index <= applied }),
      verdict.entry.index >= log.state.base.index
    else { return log.firstIndex <= log.state.base.index + 1 ? .neverJudged : .unknown }
    guard let root = try? store.refreshedView().groupRoot(after: verdict.entry) else { return .unknown }
    if root == verdict { return .agrees }
    let mark = verdict.entry.index
    let mayHaveChanged = log.firstIndex > mark + 1 || changes.contains { $0 > mark && $0 <= applied }
    return mayHaveChanged ? .unknown : .differs
  }

  /// - Returns: the verdicts, and the first entry of each run of entries that may change a root.
  private func readLog() throws(StorageError) -> (verdicts: [GroupRoot], changes: [LogIndex]) {
    var (verdicts, changes): ([GroupRoot], [LogIndex]) = ([], [])
    var (next, isInRun) = (log.firstIndex, false)
    while next <= log.lastIndex {
      let entries = try log.entries(next..<log.lastIndex + 1, maximumBytes: Self.readBytes, readsPacks: false)
      for entry in entries {
        switch entry.encoded.count <= Self.verdictBytes ? try? Command(decoding: entry.encoded) : nil {
        case .verdict(let root)?:
          verdicts.append(root)
          isInRun = false
        case .mark?, .noop?: isInRun = false
        default: if !exchange(&isInRun, with: true) { changes.append(entry.index) }
        }
      }
      guard let last = entries.last else { break }
      next = last.index + 1
    }
    return (verdicts, changes)
  }

  private func hasDamage(_ store: StateStore) throws(StorageError) -> Bool {
    var pass = StateScrub()
    while !pass.isComplete, pass.findings.damageCount == 0 {
      pass.read(try store.view(), maximumBytes: Self.readBytes)
    }
    return pass.findings.damageCount > 0
  }
}

extension DataDirectory {
  /// Whether the group, as the directory knew it last, has a voter that could lead this replica's repair.
  func hasOtherVoters(_ fileSystem: any FileSystem) throws(StorageError) -> Bool {
    guard let group = try notedMembers(fileSystem) else { return false }
    // A group's directory has its id: none is drawn.
    let own = try id(fileSystem) { DirectoryID(high: 0, low: 0) }
    return group.members.contains { $0.votes && $0.directory != own }
  }
}
