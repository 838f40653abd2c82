import StreamDiffCore

/// The push of a release. It scans the source at once, but sends only after it has its baseline.
final class ReleasePush: Sendable {
  let review: SourceReview
  private let records: EarlyRecords
  private let release: PendingRelease
  private let task: Task<PushResult, any Error>

  init(
    _ source: ReleaseSource, with file: DeployFile?, for channel: VersionTag, of channels: any ChannelStore,
    options: ReleaseOptions,
    observer: any TransferObserver
  ) {
    let server = source.backup == nil ? channels.pushClient as? StreamDiffClient : nil
    let records = EarlyRecords(of: channels.keyspace, asking: server)
    if !PathText.isFile(source.path) { records.request([WalkSurvey.ignoreFile]) }
    if !PathText.isFile("\(source.path)/index.html") { records.request([SourceFacts.indexPage]) }
    if file != nil { records.request([DeployFile.path]) }
    let review = SourceReview(
      allowing: options.allowed, deployFile: file, asking: records, observer: observer)
    let release = PendingRelease(on: channel, reviewedBy: review)
    self.records = records
    self.review = review
    self.release = release
    task = Task {
      defer { records.abandon() }
      var pushing = try source.pushOptions(options, notify: observer.warn)
      // A scan that searches also notices the keys and tokens of others.
      pushing.cache.secrets = channels.secretSearch() ?? SecretSearch(for: [])
      return try await channels.pushClient.push(
        source.location, to: channels.keyspace, options: pushing, for: .release(release),
        observer: observer)
    }
  }

  func finish(against version: Baseline) async throws -> PushResult {
    release.provide(version)
    return try await withTaskCancellationHandler {
      try await task.value
    } onCancel: {
      abandon()
    }
  }

  /// Ends the push of a release that has failed before it. The error does not wait for files that are still being read.
  func abandon() {
    task.cancel()
    records.abandon()
  }
}
