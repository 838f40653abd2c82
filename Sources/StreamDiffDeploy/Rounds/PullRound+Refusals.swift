import Glibc
import StreamDiffCore
import Synchronization

/// A refusal that another build would only repeat. It keeps a machine idle until its cause may have changed.
struct StandingRefusal: Sendable {
  let error: any Error
  private let content: ReleasedContent?
  private let live: SiteTree?
  private let places: [String]
  private let state: [[UInt64]]

  /// Blocks.
  /// - Parameter paths: those of the live tree that hold the release.
  init(_ error: any Error, of machine: DeploymentMachine, paths: [[UInt8]], at deployment: String) {
    self.error = error
    content = machine.target.content
    live = machine.live.current
    // A LevelDB has gone if its file CURRENT has.
    let watched = paths.flatMap { [$0, BytePath($0).parent, $0 + "CURRENT".utf8] }
    places = watched.map { "\(Deployment.basePath(in: deployment))/\(PathText.string($0))" }
    state = places.map(Self.state)
  }

  /// Blocks.
  func applies(to machine: DeploymentMachine) -> Bool {
    !machine.target.isRetried && content == machine.target.content && live == machine.live.current
      && places.map(Self.state) == state
  }

  /// Leaves out what a write changes.
  private static func state(of place: String) -> [UInt64] {
    var status = stat()
    guard lstat(PathText.cString(place), &status) == 0 else { return [] }
    let numbers = [status.st_uid, status.st_gid, status.st_mode, status.st_size == 0 ? 0 : 1]
    return [UInt64(status.st_dev), UInt64(status.st_ino)] + numbers.map { UInt64($0) }
  }
}

/// Finds the reasons for which a version that has arrived must not go live.
extension PullRound {
  func standingRefusal() async -> StandingRefusal? {
    guard let known = driver.standingRefusal.withLock({ $0 }) else { return nil }
    return await FileThreads.run { known.applies(to: machine) } ? known : nil
  }

  func noteRefusal(_ error: any Error, paths: [[UInt8]]) async {
    let refusal = await FileThreads.run { StandingRefusal(error, of: machine, paths: paths, at: trees.path) }
    driver.standingRefusal.withLock { $0 = refusal }
  }

  /// A machine that neither obeys the file nor has `--exec` would switch without the restart.
  func requireConsent(in deployment: Deployment) async throws {
    guard let reader else { preconditionFailure("a round has a tree before it has resolved") }
    let incoming = IncomingVersion(of: reader.keyspace, from: reader.client)
    let deploying = driver.deploying
    guard !deploying.obeysDeployFile, deploying.activate == nil, deploying.flags.exec == nil else { return }
    // Most versions have no such file, which their tree shows without a request.
    let mayLack = !options.paths.isEmpty || trees.local.contains(Array(DeployFile.name.utf8))
    let tree = keptTree.map(deployment.path) ?? deployment.nextPath
    let isPresent = await FileThreads.run { PathText.exists("\(tree)/\(DeployFile.name)") }
    var file: DeployFile?
    if mayLack || isPresent { file = try await incoming.deployFile()?.settings }
    let owner = file == nil ? "the live version's" : "its"
    // A version without the file runs with the live one, which a pull with consent has saved.
    if file == nil, let root = machine.live.content?.root {
      file = machine.site.record.failures.deployFiles[root].flatMap { try? DeployFile(parsing: $0) }
    }
    guard file?.hasCommands == true else { return }
    throw UnfitVersion(
      reason:
        "\(owner) \(DeployFile.name) has commands, which this machine may not run: give `deploy` the flag "
        + "\(DeployFile.consentFlag), or its own --exec")
  }

  /// A build moves the data of a path that becomes shared, and the path stays shared even if the version fails.
  func requireUnchangedBeforeSharing(from reader: VersionReader, _ trees: TreeSwitcher) async throws {
    guard trees.obeysDeployFile, !trees.isReturn, machine.live.current != nil else { return }
    let remembered = await FileThreads.run { SharedLinks.remembered(at: trees.path) }
    let known = remembered.compactMap { try? DeployFile.sharedPath($0) }
    let added = trees.local.shared.filter { $0.isOfVersion && !known.contains($0.path) }
    guard !added.isEmpty else { return }
    let hidden = try await HiddenEntries(at: added, in: reader.keyspace, of: reader.client)
    try await requireUnchanged(hidden, from: reader, trees)
  }

  /// Refuses a release that adds or changes a file in a shared directory, since that file would never arrive.
  func requireUnchanged(_ hidden: HiddenEntries, from reader: VersionReader, _ trees: TreeSwitcher)
    async throws
  {
    let files = hidden.files.filter { file in !trees.local.shared.contains { $0.path == file } }
    guard !files.isEmpty, !trees.isReturn, machine.target.advances(from: machine.live),
      let live = machine.live.content,
      // A source may have forgotten the live version. The report then has only a warning.
      let former = try? await driver.source.reader(of: live)
    else { return }
    func contents(in reader: VersionReader) async throws -> [[UInt8]: DirectoryRecord.Content] {
      var found: [[UInt8]: DirectoryRecord.Content] = [:]
      try await reader.client.forEachRecord(of: files, in: reader.keyspace) { found[$0] = $1.content }
      return found
    }
    let old: [[UInt8]: DirectoryRecord.Content]
    do { old = try await contents(in: former) } catch {
      await former.close()
      throw error
    }
    await former.close()
    let new = try await contents(in: reader)
    let changed = files.filter { old[$0] != new[$0] }
    guard !changed.isEmpty else { return }
    let names = changed.prefix(3).map { MachineReport.fit($0, into: 70) }.joined(separator: ", ")
    let isLeftOver =
      trees.obeysDeployFile && driver.deploying.shared.isEmpty
      && trees.local.shared.contains { !$0.isOfVersion && DeployFile.areNested($0.path, changed[0]) }
    let advice =
      isLeftOver
      ? "an earlier version has shared it. To end that, release the `shared` line without this change, and then drop it"
      : "share only what the application writes, or leave these files out with \(ExcludeFile.ignoreFile)"
    let more = changed.count > 3 ? " and more" : ""
    throw UnfitVersion(reason: "it changes \(names)\(more), which a shared directory hides: \(advice)")
  }
}
