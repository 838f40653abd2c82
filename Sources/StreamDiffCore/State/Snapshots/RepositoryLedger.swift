/// What is known about the backups in one repository, at some moment.
package struct RepositoryBackup: Hashable, Sendable {
  /// The limit for `repository` and for `failure`, in bytes.
  package static let maximumTextBytes = 256

  /// The repository's location, without credentials.
  package var repository: String
  /// The repository holds the state through this index; zero before the first success.
  package var index = LogIndex.zero
  /// The time since that state was the latest. Before the first success, the time since the first report.
  package var age = Duration.zero
  /// The time between the reports of a continuous backup; `nil` for a single run.
  package var interval: Duration?
  /// Why the last attempt failed.
  package var failure: String?
  /// Orders the records of one repository.
  package var revision: UInt64 = 0
  package var isForgotten = false

  package init(repository: String) { self.repository = repository }

  /// - Parameter timeout: the time that a round may take before the backup counts as overdue.
  package func problem(timeout: Duration) -> BackupSchedule.Problem? {
    BackupSchedule.Problem(failure: failure, age: age, interval: interval, timeout: timeout)
  }
}

/// A member's records of repository backups. Members exchange all their records and keep the newest one for each repository.
///
/// The records are not in the log, because a backup would see its own report as a change.
/// They travel with ages instead of times, so the members' clocks need not agree.
package struct RepositoryLedger: Sendable {
  package static let maximumRepositories = 32
  /// The limit includes forgotten records, which stay so that a member that was away does not bring them back.
  package static let maximumRecords = 2 * maximumRepositories

  /// The ages are those at time zero, so they may be negative.
  private var stored: [String: RepositoryBackup] = [:]

  package init() {}

  /// All records, including forgotten ones, sorted by repository.
  package func records(now: Duration) -> [RepositoryBackup] {
    stored.values.sorted { $0.repository < $1.repository }.map { $0.aged(by: now) }
  }

  /// Records a client's report.
  /// - Parameter clock: the Unix time in milliseconds. It orders the reports to members that have not heard of each other's.
  /// - Returns: `false` if the repository is new and `maximumRepositories` are known.
  package mutating func report(_ report: RepositoryBackup, now: Duration, clock: UInt64) -> Bool {
    let known = stored[report.repository].flatMap { $0.isForgotten ? nil : $0 }
    guard known != nil || stored.values.count(where: { !$0.isForgotten }) < Self.maximumRepositories else {
      return false
    }
    var record = report.aged(by: .zero - now)
    record.isForgotten = false
    if report.failure != nil {
      record.index = known?.index ?? .zero
      record.age = known?.age ?? .zero - now
    }
    write(record, clock: clock)
    return true
  }

  /// - Returns: `false` if the repository is not known.
  package mutating func forget(_ repository: String, clock: UInt64) -> Bool {
    guard stored[repository]?.isForgotten == false else { return false }
    var record = RepositoryBackup(repository: repository)
    record.isForgotten = true
    write(record, clock: clock)
    return true
  }

  /// Takes the newer ones of another member's records, or of an earlier process.
  /// - Parameter time: when their ages were true.
  /// - Returns: whether anything changed.
  @discardableResult
  package mutating func merge(_ records: [RepositoryBackup], at time: Duration) -> Bool {
    let before = stored
    for record in records where stored[record.repository].map(record.supersedes) ?? true {
      stored[record.repository] = record.aged(by: .zero - time)
    }
    trim()
    return stored != before
  }

  private mutating func write(_ record: RepositoryBackup, clock: UInt64) {
    var record = record
    let last = stored[record.repository]?.revision ?? 0
    record.revision = max(clock, last == .max ? last : last + 1)
    stored[record.repository] = record
    trim()
  }

  /// Drops forgotten records first, and the oldest first. Every member chooses the same ones.
  private mutating func trim() {
    guard stored.count > Self.maximumRecords else { return }
    func rank(_ record: RepositoryBackup) -> (Int, UInt64, String) {
      (record.isForgotten ? 0 : 1, record.revision, record.repository)
    }
    for record in stored.values.sorted(by: { rank($0) < rank($1) }).dropLast(Self.maximumRecords) {
      stored[record.repository] = nil
    }
  }
}

extension RepositoryBackup {
  fileprivate func aged(by time: Duration) -> Self {
    var record = self
    record.age += time
    return record
  }

  /// Two members can give the same revision to different reports. All members then prefer the same one.
  fileprivate func supersedes(_ other: Self) -> Bool {
    func rank(_ record: Self) -> (UInt64, Int, LogIndex, String, Duration) {
      (
        record.revision, record.isForgotten ? 0 : 1, record.index, record.failure ?? "",
        record.interval ?? .zero
      )
    }
    return rank(self) > rank(other)
  }
}
