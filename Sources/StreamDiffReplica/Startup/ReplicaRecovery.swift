import Logging
import StreamDiffCore
import StreamDiffStorage

/// Opens the log and the state of a data directory, and checks that they belong together.
///
/// A state that cannot be opened moves to `state-damaged-N`, and is never removed. An empty one stands in for it until
/// another voter has repaired this member. Without another voter, the log rebuilds the state if a table is damaged and
/// the log is complete. Otherwise the start fails, names the file and changes nothing. No server starts with a damaged
/// log.
struct ReplicaRecovery {
  /// An empty file in the directory of a state that only stands in for one that could not be opened.
  static let standInMark: String = "STAND-IN"

  let directory: DataDirectory
  /// The configured limits, lowered to fit the disk.
  let limits: ReplicaLimits
  let log: WriteAheadLog
  let store: StateStore
  /// `nil` if the state serves.
  let withdrawal: WithdrawalCause?
  /// Whether the state serves again after it had withdrawn for unreadable bytes.
  let suspectsDamage: Bool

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
            + "group's state: some member has lost what it promised. Keep all directories, and find out which members hold what "
            + "is missing")
      }
      // The copy has packs, and may have a level whose entry this log never had.
      try DataDirectory.raiseFormat(of: directory.path, configuration.fileSystem)
      try log.begin(with: copy)
    }
    let reviewed = try Self.reviewWithdrawal(log, directory, configuration, logger)
    let (store, isStandIn) = try Self.openStateOrStandIn(beside: log, directory, configuration, logger)
    let canReplay = try Self.checkPacks(
      of: log, after: store.recoveredIndex, directory, configuration, logger)
    withdrawal = isStandIn || !canReplay ? .unknown : reviewed
    let notes = DirectoryNotes(path: directory.path, fileSystem: configuration.fileSystem)
    let noted = withdrawal == nil ? notes.withdrawal : nil
    suspectsDamage = copy == nil && noted?.cause == .unreadable
    if noted != nil { notes.forgetWithdrawal() }
    if let stuck = configuration.dropsBeforeReplay { try StuckKeyspace.drop(stuck, from: store, log) }
    Self.report(log.tornTail, store.replaced, logger)
    do { try directory.removeStates(besides: log.state, configuration) } catch {
      logger.warning("a former state was not removed: \(error)")
    }
    self.directory = directory
    self.limits = limits
    self.log = log
    self.store = store
  }

  /// Puts a state back into service that has only lost some bytes, if no repair can be expected.
  /// - Returns: why the state stays withdrawn.
  private static func reviewWithdrawal(
    _ log: WriteAheadLog, _ directory: DataDirectory, _ configuration: ReplicaConfiguration, _ logger: Logger
  ) throws(StorageError) -> WithdrawalCause? {
    let cause = try WithdrawalReview(log: log, directory: directory, configuration: configuration).cause()
    guard cause == .unreadable else { return cause }
    if !configuration.returnsToService, try directory.hasOtherVoters(configuration.fileSystem) {
      return cause
    }
    var record = log.state
    record.condition = .whole
    try log.begin(with: record)
    logger.warning(
      "no other member can repair this one, so it serves again; `streamdiff status` names its damage")
    return nil
  }

  /// Opens the state that belongs to the log.
  static func openState(
    beside log: WriteAheadLog, _ directory: DataDirectory, _ configuration: ReplicaConfiguration
  ) throws(StorageError) -> StateStore {
    let (path, bounds) = (directory.statePath(log.state.number), bounds(of: log, directory))
    try directory.settleState(at: path, beside: bounds, configuration.fileSystem)
    let store = try configuration.openState(path, bounds)
    try bounds.validate(store.recoveredIndex)
    return store
  }

  /// If the group has another voter, a state that is missing or cannot be opened is moved aside: an empty one stands in its
  /// place, and serves nobody, until there is a copy of another member's.
  private static func openStateOrStandIn(
    beside log: WriteAheadLog, _ directory: DataDirectory, _ configuration: ReplicaConfiguration,
    _ logger: Logger
  ) throws(StorageError) -> (store: StateStore, isStandIn: Bool) {
    let (path, files) = (directory.statePath(log.state.number), configuration.fileSystem)
    let damage: StorageError
    do throws(StorageError) { return (try openState(beside: log, directory, configuration), false) } catch {
      damage = error
    }
    guard damage.code == .damaged, damage.path?.hasPrefix(path) == true, try directory.hasOtherVoters(files),
      let members = try directory.notedMembers(files)
    else { throw damage }
    let before = LogIndex(log.firstIndex.rawValue - 1)
    guard let term = log.term(at: before) else { throw damage }
    logger.critical(
      "the state cannot be opened, and a copy of another member's has to take its place: \(damage)")
    let notes = DirectoryNotes(path: directory.path, fileSystem: files)
    let wasRight = !log.state.needsCopy || notes.withdrawal?.cause == .unreadable
    try withdraw(log, because: .unknown, directory, files)
    if try !files.names(in: path).isEmpty { _ = try StateStore.moveAside(path, files) }
    try files.createDirectory(path)
    let empty = try configuration.openState(path, .none)
    let transaction = try empty.transaction()
    try transaction.setMembers(members)
    try empty.commit(transaction, appliedIndex: before, term: term)
    try empty.close()
    try files.replaceFile(path + "/" + standInMark, with: [])
    // The mark leaves with the stand-in if an operator puts the former state back.
    if wasRight { notes.note(.unreadable, ofState: log.state.number) }
    return (try openState(beside: log, directory, configuration), true)
  }

  /// Finds damaged pieces in the entries that the state lacks. A member then needs a repair, and lets the others lead: it could
  /// not send them those entries.
  /// - Returns: whether the log can be replayed.
  private static func checkPacks(
    of log: WriteAheadLog, after applied: LogIndex, _ directory: DataDirectory,
    _ configuration: ReplicaConfiguration, _ logger: Logger
  ) throws(StorageError) -> Bool {
    do throws(StorageError) { try log.checkPacks(after: applied) } catch {
      guard error.isPackDamage, try directory.hasOtherVoters(configuration.fileSystem) else { throw error }
      logger.critical("the log cannot be replayed, so this member needs a repair: \(error)")
      try withdraw(log, because: .unreadable, directory, configuration.fileSystem)
      return false
    }
    return true
  }

  private static func withdraw(
    _ log: WriteAheadLog, because cause: WithdrawalCause, _ directory: DataDirectory, _ files: any FileSystem
  ) throws(StorageError) {
    var record = log.state
    if record.condition != .damaged || cause != .unreadable {
      DirectoryNotes(path: directory.path, fileSystem: files)
        .note(record.condition == .leftBehind ? .leftBehind : cause, ofState: record.number)
    }
    record.condition = .damaged
    try DataDirectory.allowCopies(in: directory.path, files)
    if record != log.state { try log.begin(with: record) }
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
