import Logging
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import Synchronization

/// The tunables of a server, with their file, and the open sessions that follow them.
final class ServerTuning: Sendable {
  private struct Session {
    var peer: TuningPeer?
    var isSending: Bool
    var tuning: SessionTuning
  }

  private struct State {
    var table: TuningTable
    var sessions: [UInt64: Session] = [:]
  }

  private let path: String
  private let fileSystem: any FileSystem
  private let logger: Logger
  /// Shared by all sessions.
  let refusals: CongestionRefusals
  let advice: AdviceBoard
  private let state: Mutex<State>
  /// Called with what now holds for the server itself.
  private let onChange = SharedClosure<@Sendable (AdaptationSettings) -> Void>()
  /// Held over a change and its file, so that one follows the other. Never locked on an event loop.
  private let changing = Mutex(())

  /// Reads the file, if there is one. Blocks.
  /// - Parameter flags: tunables from the command line.
  /// - Throws: `TunablesFileError`, `TunableError` for the flags, `StorageError`.
  init(
    flags: [Setting], directory: String, fileSystem: any FileSystem, logger: Logger
  ) throws {
    path = "\(directory)/\(DataDirectory.tunablesName)"
    (self.fileSystem, self.logger) = (fileSystem, logger)
    advice = AdviceBoard(logger: logger)
    refusals = CongestionRefusals { control, reason in
      logger.warning(
        "the system refuses a congestion control, and keeps its own",
        metadata: ["congestion": "\(control)", "reason": "\(reason)"])
    }
    state = Mutex(State(table: try TuningTable(flags: flags)))
    let file = try read()
    try state.withLock { try replace(file, in: &$0.table) }
    warnOfIneffective(file, table)
  }

  // MARK: Sessions

  /// - Parameters:
  ///   - number: identifies the session until `end`.
  ///   - peer: its connection as `status` shows it.
  /// - Returns: tunables that follow later changes.
  func begin(_ number: UInt64, peer: String, isSending: Bool) -> SessionTuning {
    state.withLock { state in
      let peer = TuningPeer(connection: peer)
      let tuning = SessionTuning(
        state.table.settings(for: peer), given: state.table.given(for: peer),
        requested: isSending ? [] : state.table.requestedSettings(for: peer))
      state.sessions[number] = Session(peer: peer, isSending: isSending, tuning: tuning)
      return tuning
    }
  }

  func settings(for peer: String) -> AdaptationSettings { table.settings(for: TuningPeer(connection: peer)) }

  func end(_ number: UInt64) { state.withLock { $0.sessions[number] = nil } }

  /// - Returns: the peers of open sessions.
  private func adopt(_ table: TuningTable) -> [TuningPeer?] {
    let sessions = state.withLock { state in
      state.table = table
      return state.sessions.values
    }
    onChange.current?(table.settings(for: nil))
    for session in sessions {
      session.tuning.change(
        to: table.settings(for: session.peer), given: table.given(for: session.peer),
        requested: session.isSending ? [] : table.requestedSettings(for: session.peer))
    }
    return sessions.map(\.peer)
  }

  /// Calls `listener` now, and after each change.
  func follow(_ listener: @escaping @Sendable (AdaptationSettings) -> Void) {
    onChange.set(listener)
    listener(table.settings(for: nil))
  }

  // MARK: Reading and changing

  var table: TuningTable { state.withLock { $0.table } }

  /// Applies all of a change or nothing. Blocks.
  /// - Parameters:
  ///   - isPersistent: writes the change into the file before it takes effect; an empty change writes everything that was
  ///     tuned since the file was read.
  ///   - caller: who changes it, for the log.
  /// - Returns: how many open sessions it reached.
  /// - Throws: `TunableError`, `TooManyTunedPeers`, `TunablesFileError`, `StorageError`.
  func apply(_ change: TuningChange, isPersistent: Bool, caller: String) throws -> Int {
    try changing.withLock { _ in
      let before = table
      var after = before
      var persisted: TunablesFile?
      if isPersistent {
        let changes = change.isEmpty ? before.changes : [change]
        persisted = try persist(changes, in: &after)
      } else {
        try after.apply(change)
      }
      guard after.peers.count <= TuningTable.peersLimit else { throw TooManyTunedPeers() }
      if let persisted { try fileSystem.replaceFile(path, with: persisted.bytes) }
      let peers = adopt(after)
      log(from: before, to: after, by: caller, isPersistent: isPersistent)
      guard !change.isEmpty else { return 0 }
      return peers.count { change.peer == nil || $0 == change.peer }
    }
  }

  /// Changes `table` as if the file had been written already.
  /// - Returns: the file to write.
  private func persist(_ changes: [TuningChange], in table: inout TuningTable) throws -> TunablesFile {
    let file = try read()
    var changed = file
    for change in changes { changed.apply(change) }
    do throws(TuningTable.Contradiction) {
      try table.replace(file: changed.values, persisted: changes)
    } catch {
      // Either the file has a mistake of its own, from an edit since, or the change is wrong.
      var unchanged = table
      try replace(file, in: &unchanged)
      throw TunableError(error.error.tunable, "\(error)")
    }
    return changed
  }

  /// Reads the file again. If it has a mistake, nothing changes. Blocks.
  func reload() {
    changing.withLock { _ in
      let before = table
      var after = before
      let file: TunablesFile
      do {
        file = try read()
        try replace(file, in: &after)
      } catch {
        return logger.error("tunables are left as they are", metadata: ["reason": "\(error)"])
      }
      _ = adopt(after)
      log(from: before, to: after, by: "SIGHUP", isPersistent: false)
      warnOfIneffective(file, after)
      logger.info("tunables were read", metadata: ["file": "\(path)"])
    }
  }

  private func read() throws -> TunablesFile {
    guard let bytes = try fileSystem.readFile(path, limit: TunablesFile.bytesLimit) else {
      return TunablesFile()
    }
    do throws(TunablesFile.Problem) {
      return try TunablesFile(bytes)
    } catch {
      throw TunablesFileError(path: path, line: error.line, detail: error.detail)
    }
  }

  private func replace(_ file: TunablesFile, in table: inout TuningTable) throws {
    do throws(TuningTable.Contradiction) {
      try table.replace(file: file.values)
    } catch {
      throw TunablesFileError(
        path: path, line: file.line(of: error.error.tunable, for: error.peer), detail: "\(error)")
    }
  }

  private func warnOfIneffective(_ file: TunablesFile, _ table: TuningTable) {
    for section in file.ignoredSections {
      logger.warning(
        "a section of tunables has no effect",
        metadata: ["file": "\(path):\(section.line)", "reason": "\(section.detail)"])
    }
    for setting in table.ineffective {
      logger.warning("a tunable has no effect", metadata: ["file": "\(path)", "reason": "\(setting)"])
    }
  }

  private func log(from before: TuningTable, to after: TuningTable, by caller: String, isPersistent: Bool) {
    for peer in [nil] + Set(before.peers + after.peers).sorted() {
      let (old, new) = (before.settings(for: peer), after.settings(for: peer))
      guard peer == nil || before.settings(setFor: peer) != after.settings(setFor: peer) else { continue }
      let changes = Tunable.allCases.filter { old.text(of: $0) != new.text(of: $0) }.map {
        "\($0.rawValue) \(old.text(of: $0)) -> \(new.text(of: $0))"
      }
      guard !changes.isEmpty else { continue }
      logger.info(
        "tunables changed",
        metadata: [
          "peer": "\(peer.map(\.description) ?? "all")", "changes": "\(changes.joined(separator: ", "))",
          "by": "\(caller)", "persistent": "\(isPersistent)",
        ])
    }
  }
}

/// A mistake in the configuration file.
struct TunablesFileError: Error, CustomStringConvertible {
  var path: String
  /// `nil` where something is missing from the file.
  var line: Int?
  var detail: String
  var description: String { "\(path):\(line.map { "\($0):" } ?? "") \(detail)" }
}

/// A change would give settings to more than `TuningTable.peersLimit` peers.
struct TooManyTunedPeers: Error {}
