import StreamDiffCore

/// Combines the machine's own settings with the deploy file of a version.
///
/// The machine reads that file from its source, and saves it in the `FailureRecord`. It never reads the copy in a tree, because
/// the application can change that one, and a pattern can exclude it.
extension DeploymentDriver {
  /// Is empty unless the machine obeys such files.
  func deployFile(of content: ReleasedContent?, _ record: DeploymentRecord) -> DeployFile {
    guard deploying.obeysDeployFile, let bytes = content?.root.flatMap({ record.failures.deployFiles[$0] })
    else { return DeployFile() }
    return (try? DeployFile(parsing: bytes)) ?? DeployFile()
  }

  /// Gives the machine the file of a content, or that of the live tree if the content has none.
  func readDeployFile(of content: ReleasedContent?, from reader: VersionReader) async throws {
    guard deploying.obeysDeployFile, let root = content?.root else { return }
    if content?.version != 0, machine.live.isRunning(content),
      machine.site.record.failures.deployFiles[root] != nil
    {
      return
    }
    note(
      .deployFile(
        try await IncomingVersion(of: reader.keyspace, from: reader.client).deployFile()?.bytes, root))
  }

  /// Tells the machine which commands its target and its live tree have.
  func adoptCommands(at site: SiteState) {
    guard deploying.obeysDeployFile, !job.options.isDryRun else { return }
    let (target, live) = (machine.target.content, site.current?.offer.content)
    var settings = machine.settings
    let record = site.record
    settings.commands = [.exec]
    if deploying.check != nil || command(.check, of: target, record) != nil {
      settings.commands.insert(.check)
    }
    if command(.migrate, of: target, record) != nil { settings.commands.insert(.migrate) }
    if command(.health, of: live, record) != nil { settings.commands.insert(.health) }
    settings.restartsService =
      deploying.activate != nil || settings.hasHealth || command(.exec, of: live, record) != nil
    settings.startTimeout = timeout(of: live, record)
    update { $0.adopt(settings) }
  }

  /// The trees as a content needs them.
  /// - Parameter endsSharing: whether a path that only the live tree's file shares stops being shared.
  func trees(for content: ReleasedContent?, endsSharing: Bool = false) async throws
    -> TreeSwitcher
  {
    let record = machine.site.record
    var file = deployFile(of: content, record)
    let live = Self.paths(deployFile(of: machine.live.content, record).shared, apartFrom: deploying.shared)
    let remembered = await FileThreads.run { SharedLinks.remembered(at: self.site.path) }
    file.shared = Self.paths(file.shared, apartFrom: deploying.shared)
    let earlier = endsSharing ? Self.paths(remembered, apartFrom: live) : remembered + live
    var deploying = deploying
    deploying.shared += Self.paths(earlier, apartFrom: file.shared)
    var trees = try TreeSwitcher(job.destination, job.options, deploying, file, observer)
    trees.onFinding = { self.note(finding: $0) }
    return trees
  }

  /// Drops the paths that are equal to one of the others, contain one, or lie in one.
  private static func paths(_ texts: [String], apartFrom others: [String]) -> [String] {
    let taken = others.compactMap { try? DeployFile.sharedPath($0) }
    return texts.filter { text in
      let path = (try? DeployFile.sharedPath(text)) ?? []
      return !taken.contains { $0 == path || DeployFile.areNested($0, path) }
    }
  }
}
