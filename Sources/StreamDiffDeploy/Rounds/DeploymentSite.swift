package import StreamDiffCore
import StreamDiffTransport
import Synchronization

/// The DEST of an atomic pull as a `DeploymentMachine` sees it. A round takes the lock only when it has something to change,
/// so that a follower which waits for its server does not stand in the way of another pull.
final class DeploymentSite: Sendable {
  /// Another pull has changed DEST since `inspect`, so the round has to begin again.
  struct Changed: Error {}

  /// What another pull changes.
  private struct Marks: Equatable {
    let current: TreeName?
    let activated: TreeName?
    let publisher: String?
    var record: DeploymentRecord

    init(at path: String) {
      let live = Deployment.liveTrees(at: path)
      current = live.current
      activated = RecordFile(ofDeploymentAt: path).treeBeforeTrial(of: live.current) ?? live.activated
      publisher = current.flatMap { TreeOrigin.publisher(of: $0, at: path) }
      record = RecordFile(ofDeploymentAt: path).read()
    }
  }

  private struct State {
    var marks: Marks?
    /// A record that the disk has refused.
    var unsaved: DeploymentRecord?
    var deployment: Deployment?
    /// `deployment` holds it during a round.
    var spare: SpareTree?
  }

  let path: String
  private let claim: DestinationClaim?
  private let state: Mutex<State> = Mutex(State())

  init(at path: String, under claim: DestinationClaim?) { (self.path, self.claim) = (path, claim) }

  func inspect() async -> SiteState {
    await FileThreads.run { [self] in
      let marks = Marks(at: path)
      let origin = marks.publisher.flatMap(StreamDiffClient.origin)
      func tree(_ name: TreeName) -> SiteTree {
        let content =
          (name == marks.current ? origin?.content : nil) ?? .init(version: name.version ?? 0, root: nil)
        return .init(name.description, TreeSeal(of: name, at: path)?.offer ?? .init(content))
      }
      var site = SiteState()
      (site.current, site.origin) = (marks.current.map(tree), origin?.trail)
      site.activated = marks.activated == marks.current ? site.current : marks.activated.map(tree)
      site.record = state.withLock { state in
        if exchange(&state.marks, with: marks) != marks { state.unsaved = nil }
        return state.unsaved ?? marks.record
      }
      return site
    }
  }

  /// Whether another pull has changed DEST since this one looked.
  func hasChanged() async -> Bool {
    await FileThreads.run { Marks(at: self.path) } != state.withLock(\.marks)
  }

  /// Returns when another pull has changed DEST since this one looked.
  func waitForChange() async throws {
    let paths = [Deployment.currentPath(in: path), "\(Deployment.statePath(in: path))/"]
    try await PathWatcher.watch(paths.map { PathText.bytes($0) }) { [self] in
      Marks(at: path) == state.withLock(\.marks) ? PathWatcher.longestPause : nil
    }
  }

  func freeBytes() async -> UInt64 { await FileThreads.run { Deployment.freeBytes(at: self.path) } }

  /// Creates DEST if necessary, and holds its lock until `unlock`.
  func locked() async throws -> Deployment {
    if let deployment = state.withLock(\.deployment) { return deployment }
    let deployment = try await FileThreads.run { try Deployment(at: self.path, under: self.claim) }
    let spare = state.withLock { state in
      state.deployment = deployment
      return state.spare.take()
    }
    deployment.spare.withLock { $0 = spare }
    guard await !hasChanged() else {
      state.withLock { $0.unsaved = nil }
      throw Changed()
    }
    return deployment
  }

  /// Writes the scan cache that the round has kept in memory. Call it before `unlock`.
  func saveCache() async {
    guard let deployment = state.withLock(\.deployment) else { return }
    await FileThreads.run { deployment.saveCache() }
  }

  /// Writes the id if the round has the lock, and DEST has none. Call it before `unlock`.
  func save(machineID: UInt64, warn: (String) -> Void) async {
    guard state.withLock(\.deployment) != nil else { return }
    do {
      try await FileThreads.run { [path] in
        let file = RecordFile(ofDeploymentAt: path)
        if file.readMachineID() == nil { try file.write(machineID: machineID) }
      }
    } catch {
      warn("\(error); with a new token, the status may list this machine twice")
    }
  }

  func unlock() async {
    guard let deployment = state.withLock({ $0.deployment.take() }) else { return }
    let marks = await FileThreads.run { Marks(at: self.path) }
    let spare = deployment.spare.withLock { $0.take() }
    state.withLock { ($0.marks, $0.spare) = (marks, spare) }
    deployment.release()
  }

  /// Removes the spare tree of a follower that ends, unless another pull has the lock.
  func removeSpare() async {
    guard let spare = state.withLock({ $0.spare.take() }) else { return }
    await FileThreads.run { [self] in
      guard spare.exists, let deployment = try? Deployment(at: path) else { return }
      if spare.fileCount > SpareTree.mostFilesToRemoveAtEnd {
        deployment.retireSpare()
      } else {
        deployment.removeSpare()
      }
      deployment.release()
    }
  }

  /// A full disk must not prevent a rollback, so a record that cannot be written stays in memory, and each step tries again.
  func save(_ record: DeploymentRecord, warn: (String) -> Void) async throws {
    guard state.withLock({ $0.unsaved != nil || $0.marks?.record != record }) else { return }
    do {
      _ = try await locked()
      try await FileThreads.run { try RecordFile(ofDeploymentAt: self.path).write(record) }
      state.withLock { state in
        state.marks?.record = record
        state.unsaved = nil
      }
    } catch  where !(error is Changed) && ClientFailure(error).cause != .destinationLocked {
      guard state.withLock({ exchange(&$0.unsaved, with: record) }) == nil else { return }
      warn("\(error); until it can be saved, a restart forgets the latest history, hold or failed version")
    }
  }
}

extension MachineReport.Content {
  /// Whether the deployment at `path` has switched to this content. Another process may ask, since it takes no lock.
  /// - Parameter afterCommand: whether the command after the switch must have succeeded too.
  package func isLive(at path: String, afterCommand: Bool) -> Bool {
    let live = Deployment.liveTrees(at: path)
    guard let root, live.current?.matches(root) == true else { return false }
    return !afterCommand || live.activated == live.current
  }
}
