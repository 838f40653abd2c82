import StreamDiffCore
@testable import CoreSupport
import StreamDiffDeploy

/// The rules: a hold for the application's data is reported, and never keeps the machine from content that it has run. A single
/// pull refuses a restored server.
extension DeploymentSimulation {
  struct Holds {
    /// Whether the live tree has a database that no version has.
    var hasDatabase = false
    /// The roots that were live at any time, and those with which a round has ended.
    var liveRoots: Set<Digest?> = []
    var finishedRoots: Set<Digest?> = []
    /// Whether the round's server lacks the history that DEST has followed.
    var hasOtherHistory = false
  }

  /// What the driver does before a download.
  mutating func holdForDatabase(_ content: Content) throws -> Machine.Event? {
    guard let running = disk.current?.offer.content, !running.hasSameRoot(as: content) else { return nil }
    let isKnown = machine.target.isKnown(to: machine.live)
    try require(isKnown || !holds.finishedRoots.contains(content.root), "a return counts as a new version")
    let isNew = content.version > running.version && !holds.liveRoots.contains(content.root)
    try require(!isKnown || !isNew, "a new version counts as a return")
    if chance(10) { holds.hasDatabase = !holds.hasDatabase && chance(50) }
    guard hasFaults, holds.hasDatabase else { return nil }
    seen.insert(isKnown ? .returnDespiteData : .dataHold)
    return isKnown ? nil : .failed(.switchHeld, "app.db is in no version", freeBytes: 0)
  }

  /// Runs when the machine's record is on disk.
  mutating func noteLiveRoot() {
    guard let root = disk.current?.offer.content.root else { return }
    holds.liveRoots.insert(root)
    if machine.action == .finish(.pulled) { holds.finishedRoots.insert(root) }
  }

  func judgeHold(_ event: Machine.Event) throws {
    guard case .failed(.switchHeld, let text, _) = event, machine.action == .finish(.failed) else { return }
    let isNamed = report.failure?.message.hasSuffix(text) == true
    try require(isNamed && report.failure?.stage == .held, "the report hides a hold")
  }

  /// - Parameter trail: what DEST has followed.
  /// - Returns: whether the pull has refused.
  mutating func judgeSinglePull(after trail: HistoryTrail?, isRestored: Bool) throws -> Bool {
    guard !machine.settings.isUnattended else { return false }
    let hasRefused = report.failure?.message.contains("may have been restored to an older state") == true
    let isRunning = server.target?.hasSameRoot(as: disk.current?.offer.content) == true
    guard machine.settings.safeguard == .refuse, disk.current != nil, !isRunning, let trail,
      !server.continues(trail)
    else {
      try require(!hasRefused, "a single pull refuses without cause")
      return false
    }
    try require(hasRefused || !isRestored, "a single pull follows a server that has lost writes")
    if hasRefused { seen.insert(.restoreRefused) }
    return hasRefused
  }
}
