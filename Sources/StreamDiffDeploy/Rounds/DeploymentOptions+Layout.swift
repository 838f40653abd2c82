import StreamDiffCore

extension DeploymentOptions: PullLayout {
  package func rounds(for job: PullJob, _ channel: ChannelMemory?) -> any RoundDriver {
    DeploymentDriver(job, self, channel)
  }

  package func stateDirectory(in destination: String) -> String { Deployment.statePath(in: destination) }

  package func savedChannel(in destination: String) -> [UInt8]? {
    RecordFile(ofDeploymentAt: destination).readChannel()
  }

  package func save(channel: [UInt8], in destination: String) throws {
    try RecordFile(ofDeploymentAt: destination).write(channel: channel)
  }

  package func replacedPath(of entry: [UInt8]) -> [UInt8]? {
    guard entry.starts(with: Deployment.trees.utf8) else { return nil }
    let path = Array(
      entry.dropFirst(Deployment.trees.utf8.count).drop { $0 != UInt8(ascii: "/") }.dropFirst())
    // A shared link leads out of the tree, and each new tree gets it.
    return shared.contains { (try? PathSelection.normalized(PathText.bytes($0))) == path } ? nil : path
  }
}

extension PullOptions {
  /// Set to deploy: the pull then keeps trees in the destination, and switches its link `current`.
  public var deployment: DeploymentOptions? {
    get { layout as? DeploymentOptions }
    set { layout = newValue }
  }
}

extension PullResult {
  /// The current tree after a deployment; `nil` after other pulls, and if entries were skipped.
  public var deployed: DeployedTree? { layoutResult as? DeployedTree }
}

extension PullReporter {
  /// Takes the id that a deployment has saved, or chooses one for its driver to save. Call it before `reporting`.
  package func identifyMachine(by destination: TransferLocation) async {
    guard case .path(let path) = destination else { return }
    let saved: UInt64? = await FileThreads.run { RecordFile(ofDeploymentAt: path).readMachineID() }
    identifyMachine(as: saved ?? .random(in: 1 ... .max))
  }
}
