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
    let release = PendingRelease(on: channel, reviewedBy: review)
    self.release = release
    task = Task {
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
      task.cancel()
    }
  }

  /// Ends the push of a release that has failed before it. The error does not wait for files that are still being read.
  func abandon() { task.cancel() }
}
