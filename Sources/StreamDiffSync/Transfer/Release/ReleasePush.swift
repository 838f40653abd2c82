import StreamDiffCore

/// The push of a release. It scans the source at once, but calls the server only after it has its baseline.
final class ReleasePush: Sendable {
  private let baseline: AsyncCondition<Baseline?>
  private let task: Task<PushResult, any Error>

  init(
    _ source: ReleaseSource, to channels: ServerChannels, options: ReleaseOptions,
    observer: any TransferObserver
  ) {
    let baseline = AsyncCondition<Baseline?>(nil)
    self.baseline = baseline
    task = Task {
      var pushing = try source.pushOptions(options)
      pushing.baseline = { try await baseline.waitUnlessCancelled { $0 } }
      return try await channels.client.push(
        .path(source.path), to: channels.keyspace, options: pushing, observer: observer)
    }
  }

  func finish(against version: Baseline) async throws -> PushResult {
    baseline.update { $0 = version }
    return try await withTaskCancellationHandler {
      try await task.value
    } onCancel: {
      task.cancel()
    }
  }

  /// Ends the scan of a release that has failed before its push.
  func abandon() async {
    task.cancel()
    _ = await task.result
  }
}
