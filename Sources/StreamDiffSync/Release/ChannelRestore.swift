package import StreamDiffCore
import StreamDiffWire

/// Prepares the releases that bring channels back from a backup. It makes every check before the first of them.
package struct ChannelRestore {
  /// The release of one channel.
  package struct Step: Sendable {
    package let target: ChannelReference
    package let source: ReleaseSource
    package let options: ReleaseOptions
  }

  private let backup: BackupChannels
  private let keyspace: KeyspaceName
  private let client: StreamDiffClient
  private let observer: any TransferObserver

  package init(
    from backup: BackupChannels, to keyspace: KeyspaceName, on client: StreamDiffClient,
    observer: any TransferObserver
  ) {
    (self.backup, self.keyspace, self.client, self.observer) = (backup, keyspace, client, observer)
  }

  /// - Parameters:
  ///   - channel: `nil` restores all.
  ///   - approved: the backup's versions that may be withdrawn ones.
  package func steps(
    for channel: VersionTag?, approving approved: [VersionNumber], _ options: ReleaseOptions, isDryRun: Bool
  )
    async throws -> [Step]
  {
    let channels = try channel.map { [try backup.channel($0)] } ?? backup.all
    if let unknown = approved.first(where: { !channels.map(\.version.number).contains($0) }) {
      let named = channels.map { "\($0.version.number) on \($0.name)" }.joined(separator: ", ")
      throw ClientFailure(.refused, "--if-version names \(unknown), but \(backup.name) has \(named)")
    }
    backup.warnings.forEach(observer.warn)
    try await client.open()
    var positions: [ChannelPosition] = []
    for channel in channels {
      let position = try await client.versions(of: keyspace).position(of: channel.name)
      try check(channel, against: position, isApproved: approved.contains(channel.version.number))
      positions.append(position)
    }
    let guardsNewChannels = try await hasUnrelatedContent()
    var steps: [Step] = []
    for (index, version) in try await backup.versions(of: channels, observer: observer).enumerated() {
      var source = ReleaseSource("\(version.record.number) of \(backup.name)")
      source.backup = version
      source.isDryRun = isDryRun
      var options = options
      options.message = options.message ?? "restored \(version.record.number) from \(backup.name)"
      if positions[index].current == nil, !guardsNewChannels { options.deletesAnyway = true }
      let step = Step(
        target: ChannelReference(channels[index].name, of: keyspace), source: source, options: options)
      // The first release makes its own check before it changes anything.
      if index > 0, !isDryRun, !options.deletesAnyway { try await rehearse(step) }
      steps.append(step)
    }
    return isDryRun
      ? steps
      : steps.enumerated().map { index, step in
        // A new channel has passed the guard against the former content, which the releases before it replace.
        var options = step.options
        if index > 0, positions[index].current == nil { options.deletesAnyway = true }
        return Step(target: step.target, source: step.source, options: options)
      }
  }

  private func check(_ channel: BackupChannels.Channel, against position: ChannelPosition, isApproved: Bool)
    throws
  {
    let subject = "\(channel.version.number) of \(backup.name)"
    guard !channel.version.hasUnfinishedPush else {
      throw ClientFailure(
        .refused,
        "channel \(channel.name) names \(subject), which holds an unfinished push: restore the other channels by their names"
      )
    }
    guard !isApproved, let move = position.withdrawal(ofBackedUp: channel.version, at: backup.time) else {
      return
    }
    throw ClientFailure(
      .refused,
      "the content of \(subject) was withdrawn from \(channel.name) \(move.attribution), so nothing was restored; "
        + "add --if-version \(channel.version.number) to restore it anyway")
  }

  /// Whether the keyspace exists, and retains none of the backup's versions. The channels of one backup need not resemble
  /// each other, so a restore that is repeated after a kill must not judge them by what it has published.
  private func hasUnrelatedContent() async throws -> Bool {
    do {
      let retained = try await client.versions(of: keyspace).log().versions.map(\.root)
      return !backup.all.contains { retained.contains($0.version.root) }
    } catch {
      guard error.missingKeyspace != nil || error.statusReason == .notVersioned else { throw error }
      return error.missingKeyspace == nil
    }
  }

  private func rehearse(_ step: Step) async throws {
    var source = step.source
    source.isDryRun = true
    let record = await ReleaseDriver(
      .publish(via: nil), on: step.target, source: source, options: ReleaseOptions(), client: client,
      observer: observer
    ).run()
    if let failure = record.failure {
      throw failure.preceded(by: "nothing was restored; on channel \(step.target.channel), ")
    }
  }
}
