import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import Synchronization

/// Holds the `PatchHistory` of each versioned keyspace, and its patches, in the folder `patches` of the data directory.
///
/// A change takes effect in memory at once, and `flush` brings the files up to date. A patch that is missing or damaged costs
/// its receivers a comparison, and nothing else.
///
/// A member serves steps only after a ReadIndex has confirmed that it has missed no withdrawal, and never to a pull
/// from a snapshot. The receiver merges a chain of steps, and writes only its net effect. It compares instead if a
/// release in between has no step, for example because most of it was new, or because it was a preview that was
/// forgotten before older releases.
final class SavedSteps: Sendable {
  /// A step with its bytes.
  struct Link: Sendable {
    let patch: RootPatch
    let footprint: PatchFootprint?
  }

  private struct State {
    var histories: [UInt32: PatchHistory] = [:]
    var unsaved: Set<UInt32> = []
    /// For each history, the last clearing that is durable.
    var syncedClearings: [UInt32: LogIndex] = [:]
    /// By path.
    var files: [String: any RootPatchFile] = [:]
  }

  /// False without disk space for patches, and for a simulated data directory.
  let isEnabled: Bool
  private let directory: String
  private let historyFiles: PrivateDirectory
  private let files: PatchFiles
  private let stateNumber: UInt64
  private let state: Mutex<State> = Mutex(State())

  /// Loads what fits the replica, and removes the other files. Call it before the replica applies entries. Blocks.
  init(of replica: SteppedReplica, in dataDirectory: String, files: PatchFiles) {
    directory = dataDirectory + "/patches"
    historyFiles = PrivateDirectory(directory, suffix: ".history")
    isEnabled = files.limit > 0 && PathText.exists(dataDirectory)
    stateNumber = replica.status.state.withLock(\.number)
    self.files = files
    var unused = Set(((try? PosixFileSystem().names(in: directory)) ?? []).map { "\(directory)/\($0)" })
    for path in unused where isEnabled && path.hasSuffix(".history") {
      guard let history = try? load(path, for: replica) else { continue }
      unused.remove(path)
      state.withLock { state in
        state.histories[history.keyspace] = history
        for step in history.steps {
          guard let path = unused.remove(self.path(of: step, in: history.keyspace)) else { continue }
          state.files[path] = files.adopt(path, byteCount: step.byteCount)
        }
      }
    }
    for path in unused { files.removeName(path) }
  }

  private func load(_ path: String, for replica: SteppedReplica) throws -> PatchHistory? {
    let history = try PatchHistory(
      decoding: PrivateDirectory.read(path, limit: PatchHistory.maximumFileBytes) ?? [])
    let view = try replica.store.view()
    let keyspace = replica.store.keyspaces.first { $0.id == history.keyspace }
    let fits = history.fits(
      try view.retainedVersions(of: keyspace), stateNumber: stateNumber,
      lastLogIndex: replica.status.raft.lastIndex)
    return fits && path == historyFiles.path(of: Self.name(of: history.keyspace)) ? history : nil
  }

  private static func name(of keyspace: UInt32) -> Digest { SHA256.digest([UInt8](littleEndian: keyspace)) }

  private func path(of step: PatchHistory.Step, in keyspace: UInt32) -> String {
    "\(directory)/\(keyspace)-\(step.index.rawValue).sdrp"
  }

  func history(of keyspace: UInt32) -> PatchHistory? { state.withLock { $0.histories[keyspace] } }

  // MARK: Changes

  /// See `PatchHistory.apply`. It does not block.
  func apply(
    _ changes: [PatchHistory.Change], in keyspace: UInt32, from before: PatchHistory.Versions,
    to after: PatchHistory.Versions
  ) -> [(old: VersionRecord, new: VersionRecord)] {
    let empty = PatchHistory(keyspace: keyspace, stateNumber: stateNumber, startingAt: before)
    return state.withLock { state in
      state.unsaved.insert(keyspace)
      return state.histories[keyspace, default: empty].apply(changes, from: before, to: after)
    }
  }

  /// Removes histories with their steps. It does not block.
  func remove(where isRemoved: (PatchHistory) -> Bool) {
    state.withLock { state in
      for history in state.histories.values where isRemoved(history) {
        state.histories[history.keyspace] = nil
        state.unsaved.insert(history.keyspace)
      }
    }
  }

  /// Keeps a patch as the step to the version that `index` has published, unless that was withdrawn meanwhile. Blocks.
  func save(_ link: Link, at index: LogIndex, in keyspace: UInt32) throws {
    guard history(of: keyspace)?.lacksStep(at: index) == true, PrivateDirectory.create(directory) else {
      return
    }
    let step = PatchHistory.Step.of(link.patch, at: index, footprint: link.footprint)
    let path = path(of: step, in: keyspace)
    let file = try files.save(link.patch, as: path)
    state.withLock { state in
      state.histories[keyspace]?.add(step)
      state.files[path] = file
      state.unsaved.insert(keyspace)
    }
  }

  /// Removes the patches that no history lists, and writes the histories that have changed. Only one thread calls it. Blocks.
  func flush() {
    let (unlisted, changed): ([String: any RootPatchFile], [(UInt32, PatchHistory?)]) = state.withLock {
      state in
      guard !state.unsaved.isEmpty else { return ([:], []) }
      let listed = Set(
        state.histories.flatMap { keyspace, history in history.steps.map { path(of: $0, in: keyspace) } })
      let unlisted = state.files.filter { !listed.contains($0.key) }
      for path in unlisted.keys { state.files[path] = nil }
      return (unlisted, exchange(&state.unsaved, with: []).map { ($0, state.histories[$0]) })
    }
    for path in unlisted.keys { files.removeName(path) }
    for (keyspace, history) in changed {
      let name = Self.name(of: keyspace)
      // A power cut must not undo a clearing. Any other change that it loses only costs comparisons.
      let synced: LogIndex? = state.withLock { exchange(&$0.syncedClearings[keyspace], with: nil) }
      let isWritten =
        history.flatMap { try? historyFiles.write($0.encoded, as: name, isDurable: $0.clearedAt != synced) }
        != nil
      if isWritten { state.withLock { $0.syncedClearings[keyspace] = history?.clearedAt } }
      // An outdated file could bring back what was cleared.
      if !isWritten { files.removeName(historyFiles.path(of: name)) }
    }
  }

  // MARK: Reading

  /// The patches of all steps, not checked yet.
  var patches: [RootPatch] {
    state.withLock { state in
      state.histories.values.flatMap { history in
        history.steps.compactMap { step in
          state.files[path(of: step, in: history.keyspace)].map(step.patch(in:))
        }
      }
    }
  }

  /// Reads the patches of some steps once, to check them. It discards a damaged one. Blocks.
  /// - Returns: `nil` if one is gone or damaged.
  func links(of steps: [PatchHistory.Step], in keyspace: UInt32) -> [Link]? {
    let links = steps.compactMap { step -> Link? in
      guard let file = state.withLock({ $0.files[path(of: step, in: keyspace)] }) else { return nil }
      let patch = step.patch(in: file)
      let isIntact: Bool? = try? patch.isIntact()
      if isIntact == false { file.discard(because: PatchScrub.wrongChecksum) }
      return isIntact == true ? Link(patch: patch, footprint: step.footprint) : nil
    }
    return links.count == steps.count ? links : nil
  }
}

extension StateView {
  /// - Returns: no records if the view lacks this keyspace.
  func retainedVersions(of keyspace: KeyspaceRecord?) throws -> PatchHistory.Versions {
    guard let keyspace, stored.keyspace(named: keyspace.name) == keyspace,
      let state = try versionState(of: keyspace.name)
    else { return PatchHistory.Versions([], keep: VersionLimits.defaultKeep, at: index) }
    return PatchHistory.Versions(try versions(of: keyspace.name) ?? [], keep: state.keep, at: index)
  }
}
