import StreamDiffCore
import StreamDiffTransport

/// One round's reading of its source.
package struct SourceRound: Sendable {
  let job: PullJob
  package var run: PullRun
  /// The source's news before the round resolved its target.
  package private(set) var changes: Int = 0
  /// What the source followed when the round resolved its target.
  package private(set) var followed: TagTarget?
  package var reader: VersionReader?
  private var start: TransferStart?

  package init(_ job: PullJob, _ run: PullRun) {
    self.job = job
    self.run = run
  }

  package mutating func resolve(_ query: SourceQuery) async throws -> SourcePosition? {
    let news = job.source.following?.news
    changes = news?.withLock(\.changes) ?? 0
    // A target that cannot be resolved must not end `--exec` again.
    followed = news?.withLock(\.followed.target)
    try await job.beforeRound()
    let resolved = try await job.source.resolve(for: query)
    (reader, followed) = (resolved.reader, news?.withLock(\.followed.target))
    return resolved.position
  }

  /// Starts the transfer's time, makes its sessions wait for a running push, and protects the files that the pull reads.
  package mutating func startTransfer() async throws {
    guard let reader else { return }
    start = TransferStart(reader.client)
    if let server = reader.server {
      let pushes = PushWaiter(server, reader.keyspace, limit: run.options.wait, warn: job.observer.warn)
      self.reader?.pushes = pushes
    }
    run = try await job.inputKeeper.protect(
      in: job.destination, run, pulling: reader.keyspace, from: reader.client, job.observer)
  }

  /// Adds the transfer's time and traffic to its result, once.
  package mutating func endTransfer(_ result: inout PullResult?) {
    guard var ended = result else { return }
    start.take()?.finish(&ended.summary)
    result = ended
  }

  /// Runs `body` with a run whose sessions pass what they find to `onOffer`, before any content travels.
  package func read<Value>(
    onOffer: @escaping @Sendable (SourceOffer, PushState) async throws -> Void,
    _ body: (VersionReader, PullRun) async throws -> Value
  ) async throws -> Value {
    guard let reader else { preconditionFailure("a round reads before it has resolved") }
    let selects = !(run.options.paths + run.options.exclude).isEmpty
    return try await reader.read { handshake in
      var run = run
      run.handshake = handshake.followed { hello, _ in
        let content =
          reader.content ?? .init(version: hello.servedVersion ?? 0, root: hello.versionRoot ?? hello.root)
        // Without versions, the server does not say whether the pull leaves anything out.
        let isPartial = content.version == 0 ? selects : content.root != hello.root
        try await onOffer(SourceOffer(content, isPartial: isPartial, bytes: hello.bytes), hello.pushState)
        return .accept
      }
      return try await body(reader, run)
    }
  }

  /// What the tag names, if the follower has seen it leave this round's version.
  package var movedTarget: TagTarget? {
    guard job.source.tag != nil, let content = reader?.content,
      let news = job.source.following?.news.withLock({ $0 }),
      news.changes > changes, news.followed.target?.content != content
    else { return nil }
    return news.followed.target
  }

  /// - Returns: `nil` if the source has no tag, or does not answer in time.
  package func tagState(within timeout: Duration) async -> TagState? {
    guard let tag = job.source.tag, let content = reader?.content else { return nil }
    return try? await withDeadline(.now + timeout) { [job] in
      try await job.source.state(of: tag, deploying: content)
    }
  }

  /// - Parameter error: that of the last action that failed.
  /// - Parameter isDone: whether the round has a result, so that no later one needs its downloads.
  package func close(after error: (any Error)?, isDone: Bool) async {
    await reader?.close()
    // A full disk needs the space of the downloads.
    let keepsDownloads = error.map { ClientFailure($0).cause != .diskFull } ?? !isDone
    await job.source.endRound(keepingDownloads: keepsDownloads)
  }
}

extension PullResult {
  /// What a report says about the entries that the pull has had to skip.
  package var skippedEntries: String? {
    guard hasSkippedFiles else { return nil }
    let example = skipped.first.map { ", such as \(printable($0.path)): \($0.reason)" } ?? ""
    return "skipped \(skippedCount)\(example)"
  }
}

/// Returns only by throwing, when the task is cancelled.
package func waitForCancellation() async throws {
  while true { try await Task.sleep(for: .seconds(3600)) }
}
