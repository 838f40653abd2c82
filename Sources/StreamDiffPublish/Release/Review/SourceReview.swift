import StreamDiffCore
import Synchronization

/// Runs the `ReleaseReview` for one push, and keeps the latest findings.
final class SourceReview: PushReviewer {
  private struct State {
    /// What the latest walk has shown.
    var facts: SourceFacts?
    var findings: [ReleaseFinding] = []
    var lacksDeployFiles: Bool = false
  }

  private let allowed: Set<Danger>
  private let deployFile: DeployFile?
  private let early: EarlyRecords
  private let observer: any TransferObserver
  private let state: Mutex<State> = Mutex(State())

  init(
    allowing allowed: Set<Danger>, deployFile: DeployFile?, asking early: EarlyRecords,
    observer: any TransferObserver
  ) {
    self.allowed = allowed
    self.deployFile = deployFile
    self.early = early
    self.observer = observer
  }

  var findings: [ReleaseFinding] { state.withLock(\.findings) }

  /// Spares the review the question whether the source has lost its deploy file.
  func noteThatNoVersionHasDeployFile() { state.withLock { $0.lacksDeployFiles = true } }

  /// Also asks for the records that the review will need.
  func survey(_ found: [FoundEntry], in location: TreeLocation, _ options: PushOptions) throws -> Bool {
    var facts = try WalkSurvey(of: found, in: location).facts()
    facts.secrets = IgnoreExceptions(among: options.exclude).unnamed(among: facts.secrets)
    state.withLock { [facts] in $0.facts = facts }
    early.request(facts.suspects(allowing: allowed))
    return !facts.secrets.isEmpty && !allowed.contains(.secrets)
  }

  func refusal(of attempt: PushAttempt, after baseline: Baseline, in versions: ReleaseVersions)
    async throws -> ClientFailure?
  {
    guard baseline.admittedRoots?.contains(attempt.local.tree.root) != false else {
      return ClientFailure(.refused, "nothing was published, because \(TagTable.Limit.heldVersions.problem)")
    }
    if let withdrawal = baseline.withdrawals[attempt.local.tree.root] {
      state.withLock {
        $0.findings = [ReleaseFinding.withdrawal(message: withdrawal.refusal)].compactMap(\.self)
      }
      return ClientFailure(.refused, withdrawal.refusal)
    }
    guard case .directory(let source) = attempt.local, var facts = await facts(of: source, versions.options)
    else { return nil }
    facts.isEmptyFirstRelease = source.files == 0 && !baseline.hasVersion
    let allowed = baseline.losesNoFile ? allowed.union(Danger.ofLoss) : allowed
    var former = baseline.reviewed.map { FormerFacts(of: $0) }
    if let version = baseline.reviewed, version.root != source.tree.root {
      let reader = FormerVersion(
        version: version, source: source, attempt: attempt, versions: versions, early: early)
      do {
        if !state.withLock(\.lacksDeployFiles),
          let bytes = try await reader.replacedFile(DeployFile.path, limit: DeployFile.maximumBytes)
        {
          let isLost = source.record(of: DeployFile.path) == nil && !bytes.isEmpty
          if isLost, !baseline.losesNoFile { return DeployFile.loss(since: version) }
          if let deployFile, let earlier = try? DeployFile(parsing: bytes) {
            for text in deployFile.omissions(from: earlier, of: version.name) { observer.warn(text) }
          }
        }
        former = try await Self.read(reader, for: &facts, allowing: allowed)
      } catch {
        let failure = ClientFailure(error)
        // A release must be able to replace a damaged version.
        guard !Task.isCancelled, failure.reason == nil, failure.kind != .unreachable else { throw error }
        observer.warn(
          "the files of \(version.name) cannot be read, so all files count as new: \(failure.detail)")
      }
    }
    let findings = ReleaseReview(of: facts, root: source.tree.root, after: former).findings(allowing: allowed)
    return refusal(of: findings, in: facts, versions.options)
  }

  /// Looks only for incomplete databases. They say more than that a database is open for writing.
  func refusal(ofOpen local: LocalSource, _ options: PushOptions) async -> ClientFailure? {
    guard case .directory(let source) = local, let facts = await facts(of: source, options) else {
      return nil
    }
    let findings = ReleaseReview(of: facts, root: source.tree.root, after: nil).findings(allowing: allowed)
    return refusal(of: findings.filter { $0.kind.danger == .databases }, in: facts, options)
  }

  private func refusal(of findings: [ReleaseFinding], in facts: SourceFacts, _ options: PushOptions)
    -> ClientFailure?
  {
    state.withLock { $0.findings = findings }
    guard !findings.isEmpty else { return nil }
    let room = Exclusions.maximumPatterns - options.exclude.count
    return ClientFailure(.refused, ReleaseFinding.refusal(of: findings, in: facts, room: room))
  }

  /// - Returns: `nil` if no walk has preceded the scan.
  private func facts(of source: DirectorySource, _ options: PushOptions) async -> SourceFacts? {
    guard var walked = state.withLock({ $0.facts }) else { return nil }
    walked.indexPage = await SourceFacts.IndexPage(record: { source.record(of: $0) })
    return await FileThreads.run { [walked] in
      var facts = walked
      SourceSurvey(of: source).complete(&facts)
      facts.secrets = IgnoreExceptions(among: options.exclude).unnamed(among: facts.secrets)
      return facts
    }
  }

  /// Also finds what the version has kept back.
  private static func read(
    _ former: FormerVersion, for facts: inout SourceFacts, allowing allowed: Set<Danger>
  ) async throws -> FormerFacts {
    let isReadable = !former.version.isUnusable
    if !facts.isSingleFile, !allowed.contains(.keptBack) {
      var record = PatternRecord(entries: former.version.keptBack)
      if record.entries.isEmpty, isReadable {
        record = PatternRecord(ignored: try await former.ignoredPatterns())
      }
      let exceptions = IgnoreExceptions(among: former.versions.options.exclude)
      let present = PatternRecord(entries: former.versions.options.keptBack)
      facts.keptBack = await FileThreads.run { [record, source = former.source] in
        exceptions.keptBack(by: record, in: present) {
          // The user may have created the ignore file only for the lines of a refusal.
          source.content.entries.filter { $0.kind != .directory && $0.path != WalkSurvey.ignoreFile }.map(
            \.path)
        }
      }
    }
    return isReadable
      ? try await former.facts(about: facts, allowing: allowed) : FormerFacts(of: former.version)
  }
}
