/// Where a rollback leads, and which versions of the channel it passes.
package struct RollbackTarget: Hashable, Sendable {
  package let version: VersionLog.Version
  /// Versions that most machines have not run, or on which they were unhealthy, the newest first.
  package var skippedAsFailed: [UInt64] = []
  /// Versions with the content that the rollback withdraws, the newest first.
  package var skippedAsEqual: [UInt64] = []

  package var skipsVersions: Bool { !skippedAsFailed.isEmpty || !skippedAsEqual.isEmpty }
}

/// The rules for a channel's last good version: the newest that it has named, has not withdrawn, and most of its machines
/// have run. One on which most were unhealthy counts only if no earlier good one is retained.
///
/// Reports show only the present. So a publisher judges the channel's version just before it replaces it, and sets a
/// `ChannelMark` unless that version is good. Without a mark, the previous version is the good one.
extension ChannelPosition {
  /// The channel's own version if that is good, or nothing speaks for another.
  /// - Returns: `nil` if every known version has failed, or may be older than what the machines ran before a restore.
  package func lastGood(by census: FleetCensus) -> VersionLog.Version? {
    guard let current, !census.mostAreAhead else { return nil }
    // Machines that are ahead may not have found the restored server yet.
    if isRestored(current), !census.mostRun(current) { return nil }
    if census.mostAreUnhealthy(on: current) { return good(before: current, census) ?? current }
    if census.mostRun(current) { return current }
    if census.mostFailed(at: current) { return good(before: current, census) }
    // An operator has chosen this version, and the machines are on their way to it.
    if isRolledBack { return current }
    guard census.isEmpty else { return good(before: current, census) ?? current }
    guard let marked = marked(before: current), census.isRunByAbsentMachine(marked) else { return current }
    return marked
  }

  /// The one rule for `rollback`, for the hint that undoes a release, and for a machine without a good tree.
  /// - Returns: `nil` if the server retains no earlier good version with other content.
  package func rollbackTarget(by census: FleetCensus) -> RollbackTarget? {
    guard let current else { return nil }
    var found = current
    while found.root == current.root {
      guard let earlier = good(before: found, census) else { return nil }
      found = earlier
    }
    var target = RollbackTarget(version: found)
    for number in standing(before: current) where number > found.number {
      if find(.number(VersionNumber(number)))?.root == current.root {
        target.skippedAsEqual.append(number)
      } else {
        target.skippedAsFailed.append(number)
      }
    }
    return target
  }

  /// What a machine without a good tree should run after `--exec` has failed for `content`.
  /// - Parameters:
  ///   - others: the census without that machine.
  ///   - needsMajority: see `DeploymentMachine.fallbackNeedsMajority`.
  package func fallback(
    from content: MachineReport.Content, by others: FleetCensus, needsMajority: Bool = true
  )
    -> VersionLog.Version?
  {
    guard let current, current.root == content.root, !needsMajority || others.mostFailed(at: current) else {
      return nil
    }
    return rollbackTarget(by: others)?.version
  }

  private func good(before version: VersionLog.Version, _ census: FleetCensus) -> VersionLog.Version? {
    let candidates = standing(before: version).compactMap { find(.number(VersionNumber($0))) }
    let healthy = candidates.filter { !census.mostAreUnhealthy(on: $0) }
    return good(among: healthy, before: version, census) ?? good(among: candidates, before: version, census)
  }

  private func good(
    among candidates: [VersionLog.Version], before version: VersionLog.Version, _ census: FleetCensus
  )
    -> VersionLog.Version?
  {
    // Machines that have not followed a rollback yet may run older content under a withdrawn number.
    let chosen = moves.first { $0.withdraws && $0.to < version.number }?.to ?? 0
    let running = candidates.first { $0.number >= chosen && census.mostRun($0) && $0.root != current?.root }
    guard let marked = marked(before: version) else {
      return running ?? candidates.first { !census.mostFailed(at: $0) }
    }
    if marked.number == version.number {
      return running ?? candidates.first { census.knowsNoMachine && isRestored($0) }
    }
    // Machines finish a version after the channel has gone on, so it may have become good after the mark was set.
    return candidates.first { $0 == running || $0.number <= marked.number }
  }

  /// Whether a restore of the server has put the channel on this version. It keeps no moves, and adds a version of its own.
  private func isRestored(_ version: VersionLog.Version) -> Bool {
    version.number == (moves.isEmpty ? self.version : moves.last?.from)
      && versions.contains { $0.number > version.number && $0.writer == TaggedHistory.restoringWriter }
  }

  private func marked(before version: VersionLog.Version) -> VersionLog.Version? {
    find(.tag(ChannelMark(.before, version.number, on: channel).tag))
  }

  /// The lower numbers that the channel has named and not withdrawn, the highest first.
  func standing(before version: VersionLog.Version) -> [UInt64] {
    let recorded = Set(versions.filter(isWithdrawnByLedger).map(\.number))
    return named.subtracting(recorded).filter { $0 < version.number && withdrawal(ofAny: [$0]) == nil }
      .sorted(by: >)
  }
}
