public import StreamDiffCore

extension StreamDiffClient {
  /// Makes a keyspace equal to what it was in a snapshot, with the rules and guards of a push. Only what differs travels.
  ///
  /// Its channels come back as new versions, without a wait for their machines. If one of them is `stable`, the result is that
  /// channel's, and of `options` only `deletions`, `isDryRun` and `message` apply.
  public func rollback(
    _ keyspace: KeyspaceName, to index: LogIndex, options: PushOptions = PushOptions()
  ) async throws(ClientFailure) -> PushResult {
    try await rollback(keyspace, to: index, options: options, observer: WarningObserver { _ in }) {
      shellCommandLine(["streamdiff"] + $0)
    }
  }

  /// - Parameter command: makes a command line of the words after the program's name.
  package func rollback(
    _ keyspace: KeyspaceName, to index: LogIndex, options: PushOptions, observer: any TransferObserver,
    command: @escaping @Sendable ([String]) -> String
  ) async throws(ClientFailure) -> PushResult {
    let original: KeyspaceName = options.exportedKeyspace ?? keyspace
    let renaming: [String] = original == keyspace ? [] : ["--from-keyspace", "\(original)"]
    let advice: ChannelRestore.Advice = { channel, flags in
      let name: String = channel.map { "\(keyspace):\($0)" } ?? "\(keyspace)"
      return "run `\(command(["restore", "\(index.rawValue)", name] + renaming + flags))`"
    }
    do {
      let result: PushResult = try await withKeyspace(original, ofSnapshot: index) { saved in
        let restore = ChannelRestore(
          from: saved.channels, to: keyspace, on: self, observer: observer, advice: advice)
        let isWhole: Bool = options.deletions != .none && options.exclude.isEmpty
        if saved.channels.history?.defaultVersion == .stable {
          guard isWhole else {
            throw ClientFailure(
              .refused,
              "a channel comes back only as a whole, so no entry of \(keyspace) can be kept: \(advice(nil, []))"
            )
          }
          return try await rollBackChannels(of: keyspace, with: restore, options, observer)
        }
        guard isWhole, try await restore.movesChannels() else {
          return try await pushNewest(of: saved, to: keyspace, options, observer)
        }
        // Readers get the newest version, so it comes last, but passes the guard first.
        var last = options
        last.isDryRun = true
        let plan = try await pushNewest(of: saved, to: keyspace, last, observer)
        if let refusal = plan.refusal, !options.isDryRun { throw refusal }
        _ = try await rollBackChannels(of: keyspace, with: restore, options, observer)
        guard !options.isDryRun else { return plan }
        last = options
        last.deletions = .allowed
        return try await pushNewest(of: saved, to: keyspace, last, observer)
      }
      if result.version != nil, !options.isDryRun { await clearSavedPatches(of: keyspace, observer) }
      return result
    } catch {
      throw ClientFailure(error)
    }
  }

  private func rollBackChannels(
    of keyspace: KeyspaceName, with restore: ChannelRestore, _ options: PushOptions,
    _ observer: any TransferObserver
  ) async throws -> PushResult {
    if !options.isDryRun {
      try await ChannelRestore.checkRole(of: self, toMove: ChannelReference(.stable, of: keyspace))
    }
    var release = ReleaseOptions(message: options.message, waits: false)
    release.deletesAnyway = options.deletions == .allowed
    var results: [PushResult] = []
    for step in try await restore.steps(for: .standing, release, isDryRun: options.isDryRun, orElse: "") {
      let record: ReleaseRecord = await restore.run(step)
      // A dry run reports its refusal with its changes.
      if options.isDryRun, results.isEmpty, let plan = record.pushed, plan.refusal != nil { return plan }
      if let failure = record.failure { throw failure }
      guard let pushed = record.pushed else { preconditionFailure("a release has ended without a push") }
      results.append(pushed)
      if let stage = record.target?.stage, stage.change == .moved {
        observer.warn("moved channel \(stage.channel) to \(stage.version.name), with \(step.source.path)")
      } else if options.isDryRun, pushed.summary.entriesChanged > 0 {
        observer.warn("would move channel \(step.target.channel) to the content of \(step.source.path)")
      }
    }
    return results[0]
  }

  private func pushNewest(
    of saved: SavedKeyspace, to keyspace: KeyspaceName, _ options: PushOptions,
    _ observer: any TransferObserver
  ) async throws -> PushResult {
    let source: TransferLocation = try await saved.newest()
    var options = options
    // Only an export has several keyspaces.
    if case .backup = source { options.exportedKeyspace = nil }
    let live: VersionLog? = await versionLog(of: keyspace)
    // Without versions, a damaged value would end the push halfway.
    if case .backup = source { options.readsValuesFirst = live == nil }
    let isWhole: Bool = options.deletions != .none && options.exclude.isEmpty
    guard isWhole, !options.isDryRun, options.tag == nil, options.ifRoot == .any,
      let root = saved.channels.history?.head.root,
      let retained = live?.revertTarget(for: root)
    else { return try await push(source, to: keyspace, options: options, observer: observer) }

    var trial = options
    trial.isDryRun = true
    let plan = try await push(source, to: keyspace, options: trial, observer: observer)
    if let refusal = plan.refusal { throw refusal }
    let isReverted = await versions(of: keyspace).revertBeforePush(
      to: retained, message: options.message, observer: observer)
    var result = try await push(source, to: keyspace, options: options, observer: observer)
    guard isReverted, let version = result.version, !version.isNew else { return result }
    result.version = PublishedVersion(number: version.number, isNew: true)
    result.summary.entriesChanged = plan.summary.entriesChanged
    result.deleted = plan.deleted
    return result
  }

  /// Members see a rollback as an ordinary push. Setting the retention again makes them clear their patches of old versions.
  private func clearSavedPatches(of keyspace: KeyspaceName, _ observer: any TransferObserver) async {
    do {
      let versions = versions(of: keyspace)
      try await versions.keep(versions.log().keep)
    } catch {
      observer.warn(
        "the server may still have patches of forgotten versions, which `version keep` clears: \(error)")
    }
  }
}
