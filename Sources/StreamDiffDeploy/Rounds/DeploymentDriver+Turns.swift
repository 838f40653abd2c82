import StreamDiffCore
import StreamDiffTransport

/// What a follower does beside its rounds: it tells the machine of its channel's rollout, and checks the service's health.
extension DeploymentDriver {
  /// Passes on the latest that the source knows. It reads that under the machine's lock, so no older view can follow.
  func noteChannel() {
    guard let following = source.following, following.takesTurns else { return }
    update { machine in
      if let view = following.news.withLock(\.followed.channel) { machine.observed(channel: view) }
    }
  }

  func followChannel(_ following: Following) async throws {
    var seen: ChannelView?
    while true {
      seen = try await following.news.waitUnlessCancelled { [seen] news in
        news.followed.channel == seen ? nil : news.followed.channel
      }
      noteChannel()
    }
  }

  /// Whether a rollback has ended the reason to wait for the service that is starting.
  var awaitsHealthInVain: Bool {
    let named = source.following?.news.withLock(\.followed.target)?.content
    return machine.live.awaitsHealthInVain(whileChannelNames: named)
  }

  /// Without a health check, the machine only asks for the end of a bake.
  func watchHealth(_ following: Following) async throws {
    while true {
      let probe = try await wait { $0.rules.nextProbe }
      let change: Void? = try await withDeadline(job.start + probe.time) {
        try await self.wait { $0.rules.nextProbe == probe ? nil : () }
      }
      guard change == nil else { continue }
      let failure = try await healthFailure(on: probe.tree)
      let wasUnhealthy = machine.live.service.failure != nil
      let hasServer = reporter?.isAcknowledged ?? false
      update { $0.probed(probe, failure: failure, hasServer: hasServer, now: now) }
      let version = probe.tree.offer.content.name
      if let reason = machine.live.service.failure {
        if !wasUnhealthy { observer.warn("\(version) is unhealthy: \(reason)") }
      } else if wasUnhealthy {
        observer.warn("\(version) is healthy again")
      }
      if machine.rules.trialFailure != nil { following.requestRound() }
    }
  }

  /// Saves what the checks between two rounds add to the record, so that a restart does not forget an unhealthy tree. It runs
  /// until the task is cancelled, and leaves a failed save to the next round.
  func saveHealth() async throws {
    var saved = machine.site.record
    while true {
      saved = try await wait { [saved] in $0.site.record == saved ? nil : $0.site.record }
      guard await !site.hasChanged() else { continue }
      try? await site.save(saved, warn: observer.warn)
      await site.unlock()
    }
  }

  private func healthFailure(on tree: SiteTree) async throws -> ServiceHealth.CheckFailure? {
    guard machine.settings.hasHealth, let root = tree.offer.content.root else { return nil }
    let place = Deployment.path(of: tree.name, in: site.path)
    let path = await FileThreads.run { PathText.resolved(place) ?? place }
    return try await failure(
      of: .health, tree.offer.content,
      on: DeployedTree(path: path, version: tree.offer.content.version, root: root, isNew: false))
  }
}
