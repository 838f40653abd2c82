import StreamDiffCore

/// Runs the commands of a round.
extension PullRound {
  /// A shutdown signals all processes of a service, and the command may notice before this one does.
  static let shutdownNotice: Duration = .seconds(1)

  /// Runs `--check` or `migrate`.
  func prepare(_ seal: TreeSeal, by stage: DeploymentDriver.Stage, at place: String) async throws
    -> Event
  {
    let tree = DeployedTree(
      path: PathText.resolved(place) ?? place, version: seal.version, root: seal.root, isNew: true)
    let end = try await run(
      stage, of: seal.offer.content, named: stage == .check ? machine.settings.name(of: .check) : "migrate",
      on: tree)
    // A machine that is being stopped must not report a failure, which would fail the release.
    if case .commandFailed = end, machine.settings.follows, machine.settings.isUnattended {
      try await Task.sleep(for: Self.shutdownNotice)
    }
    return end
  }

  func run(
    _ stage: DeploymentDriver.Stage, of content: ReleasedContent?, named name: String, on tree: DeployedTree
  ) async throws -> Event {
    let waitForNewer: (@Sendable () async throws -> Void)? = driver.source.following.map { following in
      { @Sendable in try await self.waitForNewer(following) }
    }
    return try await DeploymentCommand(
      name: name, grace: stage == .migrate ? nil : driver.deploying.grace, waitForNewer: waitForNewer,
      isPointless: { [driver] in driver.awaitsHealthInVain }, observer: driver.observer
    )
    .run { [driver] in try await driver.perform(stage, of: content, on: tree) }
  }
}
