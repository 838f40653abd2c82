import StreamDiffCore
import Synchronization

/// Runs the `ReleaseReview` for the pushes of one release, and keeps the latest findings.
///
/// It asks the former version only about the paths of the `SourceFacts`, so most releases need no request. It compares the
/// whole source only if that has shrunk, or to learn whether a path that looks new was renamed.
final class SourceReview: Sendable {
  private struct State {
    var findings: [ReleaseFinding] = []
    var announced: Set<ReleaseFinding> = []
  }

  /// The number of changed files that are examined for the loss of most bytes.
  private static let reducedFiles: Int = 32

  private let allowsLoss: Bool
  private let observer: any TransferObserver
  private let state: Mutex<State> = Mutex(State())

  init(allowsLoss: Bool, observer: any TransferObserver) {
    self.allowsLoss = allowsLoss
    self.observer = observer
  }

  var findings: [ReleaseFinding] { state.withLock(\.findings) }

  /// Reviews the source of an attempt, and gives the warnings that are new.
  /// - Returns: the refusal, if there is one.
  func run(
    _ attempt: PushAttempt, after version: VersionLog.Version?, in versions: ReleaseVersions,
    ignoreFile: FormerIgnoreFile
  )
    async throws -> ClientFailure?
  {
    guard case .directory(let source) = attempt.local else { return nil }
    var facts = try await Self.facts(of: source)
    var former = version
    var changes: [[UInt8]: ReleaseReview.Change] = [:]
    if let version, version.root != source.tree.root {
      do {
        if !version.isUnusable {
          facts.lostIgnoreFile = try await ignoreFile.loss(in: source, after: version, versions.versions)
        }
        changes = try await Self.changes(of: attempt, source, facts, from: version, in: versions)
      } catch {
        let failure = ClientFailure(error)
        // A release must be able to replace a damaged version.
        guard !Task.isCancelled, failure.reason == nil, failure.kind != .unreachable else { throw error }
        observer.warn(
          "the files of \(version.name) cannot be read, so all files count as new: \(failure.detail)")
        former = nil
      }
    }
    let review = ReleaseReview(
      of: facts, root: source.tree.root, after: former, changes: changes, allowsLoss: allowsLoss)
    return report(review.findings)
  }

  /// Gives the warnings that need the list of changes. They cannot stop the release, so neither does a failure to find them.
  func finish(
    _ local: LocalSource, changing plan: PlanSummary, after version: VersionLog.Version,
    in versions: ReleaseVersions
  ) async {
    guard case .directory(let source) = local, source.tree.root != version.root, !version.isUnusable,
      var review = try? await FileThreads.run({ () throws in try SourceSurvey(of: source).review(of: plan) })
    else { return }
    // That warning has a command which opens the directories too.
    if findings.contains(where: { $0.kind == .lostReadPermission }) { review.closedDirectories = [] }
    guard let records = try? await Self.records(of: review.suspects, in: version, versions) else { return }
    let modes = records.filter { if case .link = $0.value.content { false } else { true } }.mapValues(\.mode)
    _ = report(findings + review.findings(after: version, modes: modes, source: source.location.shownPath))
  }

  /// Looks only for refusals that need no former version. They say more than that a database is open for writing.
  func refusal(ofOpen local: LocalSource) async -> ClientFailure? {
    guard case .directory(let source) = local, let facts = try? await Self.facts(of: source) else {
      return nil
    }
    let review = ReleaseReview(
      of: facts, root: source.tree.root, after: nil, changes: [:], allowsLoss: allowsLoss)
    return report(review.findings.filter(\.isRefused))
  }

  private func report(_ findings: [ReleaseFinding]) -> ClientFailure? {
    for finding in findings where !finding.isRefused {
      let isNew: Bool = state.withLock { $0.announced.insert(finding).inserted }
      if isNew { observer.warn("warning: \(finding.message)") }
    }
    state.withLock { $0.findings = findings }
    let reasons = findings.filter(\.isRefused).map(\.message)
    guard !reasons.isEmpty else { return nil }
    return ClientFailure(
      .refused, "\(reasons.joined(separator: "; ")); nothing was published; --delete-anyway allows it")
  }

  private static func facts(of source: DirectorySource) async throws -> SourceFacts {
    try await FileThreads.run { () throws in try SourceSurvey(of: source).facts() }
  }

  private static func changes(
    of attempt: PushAttempt, _ source: DirectorySource, _ facts: SourceFacts,
    from version: VersionLog.Version,
    in versions: ReleaseVersions
  ) async throws -> [[UInt8]: ReleaseReview.Change] {
    guard !version.isUnusable else { return [:] }
    var paths = facts.suspects + facts.privateSample
    let logs = facts.databases.map { WriteAheadFile.log(of: $0.path) }
    var records = try await Self.records(of: paths + logs, in: version, versions)
    var oldNames: [[UInt8]: [UInt8]] = [:]
    let missing = facts.suspects.filter { records[$0] == nil }
    if !missing.isEmpty || ReleaseReview.mayHaveShrunk(to: source.tree.bytes, from: version) {
      let difference = try await versions.compare(attempt, with: .version(version), isGuarded: false).files
      for path in missing { oldNames[path] = difference.oldNames[path] }
      let reduced = difference.mostReduced(limit: reducedFiles)
      let found = try await Self.records(of: reduced + Array(oldNames.values), in: version, versions)
      records.merge(found) { first, _ in first }
      paths += reduced
    }
    var changes: [[UInt8]: ReleaseReview.Change] = [:]
    for path in paths {
      guard let after = source.record(of: path) else { continue }
      let before = records[oldNames[path] ?? path]
      let losesLog = records[WriteAheadFile.log(of: path)] != nil
      changes[path] = ReleaseReview.Change(
        before: before.map(file), after: file(after),
        hasSameContent: before?.content == after.content && !losesLog)
    }
    return changes
  }

  private static func records(
    of paths: [[UInt8]], in version: VersionLog.Version, _ versions: ReleaseVersions
  )
    async throws -> [[UInt8]: DirectoryRecord]
  {
    guard !paths.isEmpty else { return [:] }
    let sorted = Set(paths).sorted { KeyOrder.precedes($0, $1) }
    return try await versions.versions.records(of: sorted, in: version)
  }

  private static func file(_ record: DirectoryRecord) -> ReleaseReview.File {
    ReleaseReview.File(size: record.size, mode: record.mode)
  }
}
