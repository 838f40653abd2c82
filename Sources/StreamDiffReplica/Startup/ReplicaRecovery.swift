import Logging
import StreamDiffCore
import StreamDiffStorage

/// Opens the log and the state of a data directory, and checks that they belong together.
struct ReplicaRecovery {
  let directory: DataDirectory
  /// The configured limits, lowered to fit the disk.
  let limits: ReplicaLimits
  let log: WriteAheadLog
  let store: StateStore

  /// `SteppedReplica.init` describes the parameters.
  init(
    _ configuration: ReplicaConfiguration, locked: DataDirectory?, adopting copy: StateRecord?,
    preparesSpares: Bool, logger: Logger
  ) throws(StorageError) {
    let directory =
      if let locked { locked } else {
        try DataDirectory(configuration.directory, fileSystem: configuration.fileSystem)
      }
    var limits = configuration.limits
    limits.fit(disk: try configuration.fileSystem.space(at: directory.path).total)
    try directory.requireLog(configuration.fileSystem)
    // The log before the state: where there is a state there has been a log.
    let log = try WriteAheadLog(
      opening: directory.logPath, fileSystem: configuration.fileSystem, segmentBytes: limits.segmentBytes,
      preparesSpares: preparesSpares, fillsSpares: configuration.prefillsLog)
    if let copy, copy.base.index + 1 >= log.firstIndex {
      let isCommitted = copy.base.index <= log.hardState.commit
      if isCommitted, let term = log.term(at: copy.base.index), term != copy.base.term {
        throw StorageError(
          .damaged, path: directory.logPath,
          "entry \(copy.base.index.rawValue) of term \(term.rawValue), which was committed, is another one in a copy of the "
            + "group's state: some member has lost what it promised. Keep all directories, and find out which replicas hold what "
            + "is missing")
      }
      try DataDirectory.allowCopies(in: directory.path, configuration.fileSystem)
      try log.begin(with: copy)
    }
    try directory.raise(to: configuration.minimumLayout, configuration.fileSystem)
    let store = try Self.openState(beside: log, directory, configuration, logger)
    try Self.checkPacks(of: log, after: store.recoveredIndex, directory, configuration, logger)
    if let stuck = configuration.dropsBeforeReplay { try StuckKeyspace.drop(stuck, from: store, log) }
    // A repair can bring a level whose entry this log never had.
    try DataDirectory.allow(store.featureLevel, in: directory.path, configuration.fileSystem)
    Self.report(log.tornTail, store.replaced, logger)
    do { try directory.removeStates(besides: log.state, configuration) } catch {
      logger.warning("a former state was not removed: \(error)")
    }
    self.directory = directory
    self.limits = limits
    self.log = log
    self.store = store
  }

  /// Opens the state that belongs to the log. In a group, one that is missing or cannot be opened is moved aside: an empty one stands
  /// in its place, and serves nobody, until there is a copy of another member's.
  private static func openState(
    beside log: WriteAheadLog, _ directory: DataDirectory, _ configuration: ReplicaConfiguration,
    _ logger: Logger
  ) throws(StorageError) -> StateStore {
    let (path, files, bounds) = (
      directory.statePath(log.state.number), configuration.fileSystem, bounds(of: log, directory)
    )
    func open() throws(StorageError) -> StateStore {
      try directory.settleState(at: path, beside: bounds, files)
      let store = try configuration.openState(path, bounds)
      try bounds.validate(store.recoveredIndex)
      return store
    }
    let damage: StorageError
    do throws(StorageError) { return try open() } catch { damage = error }
    guard damage.code == .damaged, damage.path?.hasPrefix(path) == true,
      let members = try directory.notedMembers(files)
    else { throw damage }
    let before = LogIndex(log.firstIndex.rawValue - 1)
    guard let term = log.term(at: before) else { throw damage }
    logger.critical(
      "the state cannot be opened, and a copy of another member's has to take its place: \(damage)")
    var record = log.state
    record.condition = .damaged
    try DataDirectory.allowCopies(in: directory.path, files)
    try log.begin(with: record)
    if try !files.names(in: path).isEmpty { _ = try StateStore.moveAside(path, files) }
    try files.createDirectory(path)
    let empty = try configuration.openState(path, .none)
    let transaction = try empty.transaction()
    try transaction.setMembers(members)
    try empty.commit(transaction, appliedIndex: before, term: term)
    try empty.close()
    return try open()
  }

  /// Finds damaged pieces in the entries that the state lacks. A member then needs a repair, and lets the others lead: it could
  /// not send them those entries.
  private static func checkPacks(
    of log: WriteAheadLog, after applied: LogIndex, _ directory: DataDirectory,
    _ configuration: ReplicaConfiguration, _ logger: Logger
  ) throws(StorageError) {
    do throws(StorageError) { try log.checkPacks(after: applied) } catch {
      guard error.isPackDamage, try directory.notedMembers(configuration.fileSystem) != nil else {
        throw error
      }
      logger.critical("the log cannot be replayed, so this member needs a repair: \(error)")
      var record: StateRecord = log.state
      record.condition = .damaged
      try DataDirectory.allowCopies(in: directory.path, configuration.fileSystem)
      if record != log.state { try log.begin(with: record) }
    }
  }

  private static func report(_ tail: TornTail?, _ replaced: ReplacedState?, _ logger: Logger) {
    if let tail {
      logger.notice(
        "cut off a torn record at the end of the log; it was never acknowledged",
        metadata: ["file": "\(tail.path)", "offset": "\(tail.offset)", "bytes": "\(tail.bytes)"])
    }
    if let replaced {
      logger.warning(
        "a table of the state is damaged: the log has everything and rebuilds the state; the old files can be removed",
        metadata: ["damage": "\(replaced.damage)", "old files": "\(replaced.path)"])
    }
  }

  /// The log must reach to the last entry that the state has, and begin no later than the first that it lacks.
  static func bounds(of log: WriteAheadLog, _ directory: DataDirectory) -> LogBounds {
    let (first, last, term, state) = (log.firstIndex, log.lastIndex, log.lastTerm, log.hardState)
    var bounds = LogBounds(logBegins: first) { [path = directory.logPath] (applied) throws(StorageError) in
      let mismatch = RecoveryCheck.mismatch(
        applied: applied, firstIndex: first, lastIndex: last, lastTerm: term, hardState: state)
      if let mismatch { throw StorageError(.damaged, path: path, mismatch) }
    }
    bounds.replacesDamaged = first <= LogIndex(1)
    return bounds
  }
}
