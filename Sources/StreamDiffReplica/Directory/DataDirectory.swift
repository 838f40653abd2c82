public import StreamDiffCore
public import StreamDiffStorage

/// A replica's directory, locked while a copy of this value exists.
///
///     LOCK     locked by the serving process; always empty. `init` creates it to allow the first start, see `Use`
///     format   "streamdiff data N\n": the version of everything below. 2 is the first with a group's members, and 3 the first
///              whose log may name another state than the first. 4 is the first with a feature level, 5 with control records,
///              6 with versions, 7 with deadlines, 8 with moved tags, 9 with packs, 10 with history in packs, 11 with
///              rollouts in batches, and 12 with ledgers. A start raises it to 12 (`FormatUpgrade`)
///     layout   only if new pieces go to packs: "packs\n"
///     history-layout   from format 11 on: "packs\n" if history may be in packs, else "database\n"
///     mode     from format 4 on: "group\n" for a member of a group, else "alone\n". Before, only members had format 2 or 3
///     identity, members, incomplete, withdrawn   see DirectoryIdentity
///     succession   optional, see GroupSuccession
///     wal/     the log and its packs, see WriteAheadLog
///     state/   the state, see StateStore; state-N/ after copies of other members' states have taken its place N times
///     snapshots/   see SnapshotDirectory
///     patches/   a cache, see SavedSteps
///     changes   optional, see ChangeTimes
///     last-backup   optional, see BackupMonitor
///     repository-backups   optional, see RepositoryRecords
///     rollout-reports, rollout-copies, rollout-orders   optional, see ReportFile
///     tunables.conf   optional, written by the operator, even before the first start
public struct DataDirectory: Sendable {
  private static let formatPrefix = "streamdiff data "
  public static let tunablesName = "tunables.conf"

  /// Files that a new data directory may contain: those of an interrupted first start, the operator's and the volume's.
  private static let preparations: Set = ["LOCK", "format.new", tunablesName, Volume.lostAndFound]

  package let path: String
  /// `nil` in an inspected directory that was never served.
  private let lock: (any FileLock)?

  public var logPath: String { path + "/wal" }
  /// Where the state with a number is (`StateRecord.number`).
  public func statePath(_ number: UInt64) -> String { Self.statePath(number, in: path) }
  package static func statePath(_ number: UInt64, in directory: String) -> String {
    directory + "/" + (number == 0 ? "state" : "state-\(number)")
  }

  /// The numbers of all states in the directory, with unfinished copies.
  private func states(_ fileSystem: any FileSystem) throws(StorageError) -> [UInt64] {
    Self.states(among: try fileSystem.names(in: path))
  }

  static func states(among names: [String]) -> [UInt64] {
    names.compactMap { name in
      name == "state" ? 0 : name.hasPrefix("state-") ? UInt64(name.dropFirst(6)) : nil
    }
  }

  /// Removes the states that neither the log names nor a copy goes on with.
  func removeStates(besides state: StateRecord, _ configuration: ReplicaConfiguration) throws(StorageError) {
    let entries: [String] = try configuration.fileSystem.names(in: path)
    for number in Self.states(among: entries)
    where number != state.number && !(state.needsCopy && number == state.number + 1) {
      try configuration.removeState(statePath(number))
    }
    for name in entries where name.hasPrefix("state-") && name.contains(PackedEngine.unfinishedSuffix) {
      try configuration.removeState(path + "/" + name)
    }
  }

  /// Opens the directory for serving and creates what is missing, except the log and the state. A directory with other
  /// content is refused, and any other becomes private.
  /// - Throws: `.foreign`, `.locked`, `.newerFormat`, `.unwritable`, `.damaged`, each naming the path.
  package init(_ path: String, fileSystem: any FileSystem) throws(StorageError) {
    let path = Self.withoutSlash(path)
    self.path = path
    try fileSystem.createDirectory(path)
    // Checked first, so that no lock file is left in a foreign directory.
    _ = try Self.format(of: path, fileSystem)
    lock = try fileSystem.lock(path + "/LOCK")
    try Self.makePrivate(path, fileSystem)
    guard try Self.format(of: path, fileSystem) == nil else { return }
    // Only the first format is valid without further files.
    try fileSystem.replaceFile(path + "/format", with: Self.formatText(Self.firstFormat))
    try Self.raiseFormat(of: path, fileSystem)
  }

  /// Opens a directory for inspection and changes nothing.
  /// - Throws: `.foreign`, `.locked`, `.newerFormat`, or why the directory cannot be read.
  public init(inspecting path: String) throws(StorageError) {
    let files = PosixFileSystem()
    self.path = Self.withoutSlash(path)
    _ = try files.list(self.path)
    _ = try Self.format(of: self.path, files)
    lock = try files.lockExisting(self.path + "/LOCK")
    guard try Self.format(of: self.path, files) != nil else {
      throw StorageError(.notFound, path: self.path, "is empty: nothing was served here")
    }
  }

  /// Checks that this release can serve the directory, without locking or creating it.
  package static func checkFormat(of path: String, _ fileSystem: any FileSystem) throws(StorageError) {
    if try !fileSystem.names(in: path).isEmpty { _ = try format(of: withoutSlash(path), fileSystem) }
  }

  /// - Throws: `.locked` if another process serves the directory.
  package static func checkUnlocked(_ path: String) throws(StorageError) {
    do { _ = try DataDirectory(inspecting: path) } catch { if error.code == .locked { throw error } }
  }

  private static func withoutSlash(_ path: String) -> String {
    var path = path
    while path.count > 1 && path.hasSuffix("/") { path.removeLast() }
    return path
  }

  /// Refuses a state without a log: acknowledged entries are lost then, even if the state was never flushed.
  /// - Throws: `.damaged`, naming the log's directory.
  public func requireLog(_ fileSystem: any FileSystem) throws(StorageError) {
    var hasState = false
    for number in try states(fileSystem) {
      if try !fileSystem.names(in: statePath(number)).isEmpty { hasState = true }
    }
    guard hasState, try !fileSystem.names(in: logPath).contains(where: { $0.hasPrefix("log-") }) else {
      return
    }
    throw StorageError(
      .damaged, path: logPath, "there is a state and no log: files are missing; restore them, or start empty")
  }

  /// Creates the state's directory if the log can rebuild the state.
  /// - Throws: `.damaged` if it cannot, naming the directory, which is not created: it has to be restored.
  func settleState(
    at statePath: String, beside bounds: LogBounds, _ fileSystem: any FileSystem
  ) throws(StorageError) {
    if bounds.logBegins <= LogIndex(1) { return try fileSystem.createDirectory(statePath) }
    do throws(StorageError) {
      _ = try fileSystem.list(statePath)
    } catch  where error.code == .notFound {
      throw StorageError(
        .damaged, path: statePath,
        "this directory is missing, and the log begins at \(bounds.logBegins.rawValue): put it back")
    }
  }

  static func formatText(_ format: Int) -> [UInt8] { Array("\(formatPrefix)\(format)\n".utf8) }

  /// - Returns: `nil` in a new directory.
  /// - Throws: `.foreign`, or why this release cannot use the format.
  static func format(
    of path: String, _ fileSystem: any FileSystem
  ) throws(StorageError) -> Int? {
    let file = path + "/format"
    guard let bytes = try fileSystem.readFile(file, limit: 4096) else {
      let others = try fileSystem.list(path).filter { !preparations.contains($0) }.sorted()
      guard let first = others.first else { return nil }
      guard !others.contains(restoreMarker) else {
        throw StorageError(
          .foreign, path: path, "a restore into this directory has not finished: run it again")
      }
      guard !others.contains("wal"), !others.contains("state"), !others.contains(identityName) else {
        throw StorageError(.damaged, path: file, "this file is missing: put it back")
      }
      throw StorageError(
        .foreign, path: path, "not a data directory: it holds \(printable(first.utf8)); choose an empty one")
    }
    let text = String(decoding: bytes, as: UTF8.self)
    guard text.hasPrefix(formatPrefix), text.hasSuffix("\n"),
      let version = Int(text.dropFirst(formatPrefix.count).dropLast())
    else {
      throw StorageError(.damaged, path: file, "does not contain \"\(formatPrefix)N\"")
    }
    guard version <= newestFormat else {
      throw StorageError(
        .newerFormat, path: file,
        "data format \(version) is newer than \(newestFormat), which this release knows: use the one that wrote it"
      )
    }
    guard version >= firstFormat else { throw StorageError(.damaged, path: file, "data format \(version)") }
    return version
  }
}

/// A restore first writes a marker, and renames it to `format` when everything else is durable.
extension DataDirectory {
  package static let restoreMarker = "restore-incomplete"

  /// - Throws: `.foreign` unless the directory is new, or holds a restore that was interrupted.
  package static func lockForRestore(_ path: String, _ fileSystem: any FileSystem) throws(StorageError)
    -> any FileLock
  {
    func requireUnused() throws(StorageError) {
      let names = Set(try fileSystem.list(path)).subtracting(preparations).subtracting([
        restoreMarker + ".new"
      ])
      guard names.isEmpty || names.contains(restoreMarker) && !names.contains("format") else {
        throw StorageError(
          .foreign, path: path, "is not empty, and a restore overwrites nothing: choose a new directory")
      }
    }
    try fileSystem.createDirectory(path)
    try requireUnused()
    let lock = try fileSystem.lock(path + "/LOCK")
    try requireUnused()
    try makePrivate(path, fileSystem)
    return lock
  }

  package static func beginRestore(in path: String, _ fileSystem: any FileSystem) throws(StorageError) {
    try fileSystem.replaceFile(path + "/" + restoreMarker, with: formatText(newestFormat))
  }

  package static func finishRestore(in path: String, _ fileSystem: any FileSystem) throws(StorageError) {
    try makePrivate(path, fileSystem)
    try writeFormatCompanions(in: path, fileSystem)
    try fileSystem.renameDurably(path + "/" + restoreMarker, to: path + "/format")
  }
}

/// Checks that a log and a state belong together: the log must reach to the last entry that the state has, and begin no
/// later than the first that it lacks.
public enum RecoveryCheck {
  /// - Returns: what does not match; `nil` when everything does.
  public static func mismatch(
    applied: LogIndex, firstIndex: LogIndex, lastIndex: LogIndex, lastTerm: Term, hardState: HardState
  ) -> String? {
    let needed = max(applied, hardState.commit)
    guard lastIndex >= needed else {
      return
        "the log ends at entry \(lastIndex.rawValue), but \(needed.rawValue) is committed: files are missing"
    }
    guard firstIndex <= applied + 1 else {
      return
        "the log begins at \(firstIndex.rawValue), but the state ends at \(applied.rawValue): files are missing"
    }
    guard hardState.term >= lastTerm else {
      return "term \(hardState.term.rawValue) is before the last entry's, \(lastTerm.rawValue)"
    }
    return nil
  }
}
