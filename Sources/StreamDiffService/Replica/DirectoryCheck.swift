public import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// Reads a complete data directory that no server uses, and changes no byte of it: `streamdiff check`.
public enum DirectoryCheck {
  /// Progress in bytes, read from any thread.
  public struct Meter: Sendable {
    fileprivate let inspection = InspectionMeter()

    public init() {}
    public var done: UInt64 { inspection.done }
    /// Grows as the check finds more files.
    public var total: UInt64 { inspection.total }
  }

  /// - Throws: `ClientFailure`: `.refused` for a directory in use or of a newer format, `.failed` for one
  ///   that cannot be read at all. Damage is not thrown but reported.
  public static func run(_ path: String, meter: Meter = Meter()) async throws(ClientFailure) -> CheckReport {
    do {
      return try await FileThreads.run { () throws(StorageError) in
        var reading = DirectoryReading(meter: meter.inspection)
        try reading.run(path)
        return CheckReport(reading)
      }
    } catch {
      throw ClientFailure(error)
    }
  }
}

/// Reads the directory, and collects findings.
private struct DirectoryReading {
  let findings = Findings()
  let meter: InspectionMeter
  var log = LogInspection.Summary()
  var state: StateInspection.Summary?
  var members: GroupMembers?

  mutating func run(_ path: String) throws(StorageError) {
    let directory: DataDirectory
    do throws(StorageError) {
      directory = try DataDirectory(inspecting: path)
    } catch  where error.code == .damaged {
      return findings.add(Finding(error))
    }
    do throws(StorageError) {
      members = try directory.notedMembers(PosixFileSystem())
      try directory.checkIdentity(PosixFileSystem())
    } catch {
      findings.add(Finding(error))
    }
    try read(directory)
    do { try SnapshotDirectory(in: directory.path).inspect(findings: findings, meter: meter) } catch {
      findings.add(Finding(error))
    }
    withExtendedLifetime(directory) {}
  }

  private mutating func read(_ directory: DataDirectory) throws(StorageError) {
    let files = PosixFileSystem()
    do throws(StorageError) {
      log = try LogInspection.run(directory.logPath, findings: findings, meter: meter)
      try directory.requireLog(files)
    } catch  where error.code != .newerFormat {
      findings.add(Finding(error))
      log.isComplete = false
    }
    do throws(StorageError) {
      if try files.names(in: directory.statePath(log.state.number)).isEmpty {
        // The first start was interrupted here: the log alone counts.
        state = StateInspection.Summary()
      } else {
        state = try readState(directory)
      }
    } catch  where error.code != .newerFormat {
      findings.add(Finding(error))
    }
    reportPacksOfLog()
    if log.isComplete, log.segments > 0, let state, state.isSystemComplete {
      compare(state, directory)
    }
  }

  /// One finding for each pack. If the state has an entry, the check of the state tells whether its pieces are whole.
  private func reportPacksOfLog() {
    let applied: LogIndex = state?.applied ?? .zero
    var reported: Set<String?> = []
    for (index, damage) in log.unreadable.reversed() where reported.insert(damage.path).inserted {
      guard index <= applied else {
        findings.add(Finding(damage))
        continue
      }
      findings.add(
        Finding(
          .note, path: damage.path, offset: damage.offset,
          "entry \(index.rawValue) of the log cannot be read from this pack; no restart needs that entry"))
    }
  }

  /// Reads the state, and checks that files of directory keyspaces are complete.
  private func readState(_ directory: DataDirectory) throws(StorageError) -> StateInspection.Summary? {
    var audits: [KeyspaceAudit] = []
    let state = try StateInspection.run(
      directory.statePath(log.state.number), findings: findings, meter: meter
    ) { record in
      guard record.kind == .directory else { return nil }
      let audit = KeyspaceAudit(record.name, directory.statePath(log.state.number), findings)
      audits.append(audit)
      return audit.add
    }
    for audit in audits { audit.finish() }
    return state
  }

  private func compare(_ state: StateInspection.Summary, _ directory: DataDirectory) {
    func damage(_ detail: String) {
      findings.add(Finding(StorageError(.damaged, path: directory.logPath, detail)))
    }
    let applied = state.applied ?? .zero
    let mismatch = RecoveryCheck.mismatch(
      applied: applied, firstIndex: log.firstIndex, lastIndex: log.lastIndex, lastTerm: log.lastTerm,
      hardState: log.hardState)
    if let mismatch { damage(mismatch) }
    guard mismatch == nil, let term = log.term(at: applied), let stored = state.appliedTerm, term != stored
    else {
      return
    }
    damage(
      "entry \(applied.rawValue) is of term \(term.rawValue), but the state says it applied one of "
        + "\(stored.rawValue)")
  }
}

/// Adds faults in the files of a directory keyspace to the findings.
private final class KeyspaceAudit {
  private let keyspace: KeyspaceName
  private let path: String
  private let findings: Findings
  private var audit = DirectoryAudit()

  init(_ keyspace: KeyspaceName, _ path: String, _ findings: Findings) {
    (self.keyspace, self.path, self.findings) = (keyspace, path, findings)
  }

  func add(key: Span<UInt8>, value: Span<UInt8>) {
    audit.add(key: key, value: value)
    report()
  }

  func finish() {
    audit.finish()
    report()
  }

  private func report() {
    for fault in audit.takeFaults() {
      findings.add(
        StreamDiffStorage.Finding(
          .damage, path: path, keyspace: keyspace.description, key: fault.path,
          "\(fault.detail); \(DamagedFile.remedy(in: keyspace)), or else push once without the file and once with it"
        ))
    }
  }
}

/// The result of a check.
public struct CheckReport: Sendable {
  public struct Finding: Sendable {
    public let path: String?
    /// Byte offset in `path`.
    public let offset: UInt64?
    /// `nil` unless the finding is about an entry or a Merkle leaf.
    public let keyspace: String?
    public let key: [UInt8]?
    public let detail: String
  }

  public struct Keyspace: Sendable {
    public let record: KeyspaceRecord
    /// `nil` when its records could not all be read.
    public let position: KeyspacePosition?
  }

  public struct Log: Sendable {
    public let segments: Int
    /// `nil` when there is no entry.
    public let indices: ClosedRange<UInt64>?
    /// The term of the last entry. Of two logs, the one with the greater last term, and then index, has everything that was
    /// acknowledged.
    public let lastTerm: UInt64
    /// Entries whose checksum is right.
    public let entries: UInt64
    public let term: UInt64
    public let commit: UInt64
  }

  public struct State: Sendable {
    public let applied: UInt64
    /// Number of sorted record files, and their size.
    public let files: Int
    public let fileBytes: UInt64
    public let keyspaces: [Keyspace]

    /// The reserved keyspace is listed only if it cannot be read.
    package var listedKeyspaces: [Keyspace] {
      keyspaces.filter { $0.record.name != .reserved || $0.position == nil }
    }
  }

  /// The first of `damageCount` damages.
  public let damages: [Finding]
  public let damageCount: Int
  /// The first of `noteCount` notes: traces of a killed process, which are no damage.
  public let notes: [Finding]
  public let noteCount: Int
  public let log: Log
  /// `nil` when it could not be opened.
  public let state: State?
  /// Whether the state waits for a copy of another member's.
  public let needsCopy: Bool
  /// `nil` in a group of one that was never formed.
  public let members: GroupMembers?

  public var isSound: Bool { damageCount == 0 }

  fileprivate init(_ reading: DirectoryReading) {
    func copy(_ finding: StreamDiffStorage.Finding) -> Finding {
      Finding(
        path: finding.path, offset: finding.offset, keyspace: finding.keyspace, key: finding.key,
        detail: finding.advice)
    }
    let findings = reading.findings
    damages = findings.damages.map(copy)
    damageCount = findings.damageCount
    notes = findings.notes.map(copy)
    noteCount = findings.noteCount
    let read = reading.log
    log = Log(
      segments: read.segments,
      indices: read.lastIndex < read.firstIndex ? nil : read.firstIndex.rawValue...read.lastIndex.rawValue,
      lastTerm: read.lastTerm.rawValue, entries: read.entries, term: read.hardState.term.rawValue,
      commit: read.hardState.commit.rawValue)
    (needsCopy, members) = (read.state.needsCopy, reading.members)
    state = reading.state.map { state in
      State(
        applied: state.applied?.rawValue ?? 0, files: state.files, fileBytes: state.fileBytes,
        keyspaces: state.keyspaces.map { Keyspace(record: $0.record, position: $0.position) })
    }
  }
}
