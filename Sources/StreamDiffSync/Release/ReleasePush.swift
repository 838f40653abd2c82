import StreamDiffCore
import StreamDiffTransport

/// The push of a release. It scans the source at once, but sends only after it has its baseline.
final class ReleasePush: Sendable {
  private let release: PendingRelease
  private let task: Task<PushResult, any Error>

  init(
    _ source: ReleaseSource, for channel: VersionTag, of channels: any ChannelStore, options: ReleaseOptions,
    review: SourceReview, observer: any TransferObserver
  ) {
    let server = source.backup == nil ? channels.pushClient as? StreamDiffClient : nil
    let ignoreFile = FormerIgnoreFile(for: source.path, of: channels.keyspace, asking: server)
    let release = PendingRelease(on: channel, reviewedBy: review, ignoreFile: ignoreFile)
    self.release = release
    task = Task {
      defer { ignoreFile.abandon() }
      var pushing = try source.pushOptions(options, notify: observer.warn)
      pushing.cache.secrets = channels.secretSearch()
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
    release.ignoreFile.abandon()
  }
}
