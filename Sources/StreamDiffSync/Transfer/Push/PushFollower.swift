import StreamDiffCore
import StreamDiffTransport
import Synchronization

/// Repeats the push of a directory or a file whenever its changes have settled.
///
/// Each round is an ordinary push of the whole `WatchedTree`, so it compares, guards and publishes as any other.
package struct PushFollower: Sendable {
  /// An idle follower compares this often, to warn if the keyspace has changed.
  private static let idleInterval = Duration.seconds(300)
  /// For entries that could not be read. The cause may be permanent.
  private static let incompleteBackoff = Backoff(from: .seconds(1), to: .seconds(60))

  private let options: PushOptions
  private let observer: RoundObserver
  private let tree: WatchedTree

  package init(options: PushOptions, observer: any TransferObserver) {
    self.options = options
    self.observer = RoundObserver(observer)
    tree = WatchedTree(.source) { observer.warn($0) }
  }

  /// Runs until the task is cancelled. Once the source has been read, it waits for a source that is gone. Once a round has
  /// succeeded, it waits for unreachable servers.
  /// - Parameter onChange: takes the result of the first round, and of each one that has changed something or left out other entries.
  package func run(
    _ round: (PushOptions, any TransferObserver) async throws -> PushResult, onChange: (PushResult) -> Void
  ) async throws {
    var options = options
    options.cache.watched = tree
    var outage = FollowOutage { [observer] in observer.base.warn($0) }
    var (incomplete, unavailable) = (Self.incompleteBackoff, Backoff.resume)
    var last: PushResult?
    var lastFailure: String?
    while true {
      var isComplete = false
      do {
        let result = try await round(options, observer)
        outage.succeeded()
        unavailable.reset()
        if lastFailure.take() != nil { observer.base.warn("the push works again") }
        let hasOnlyCompared = tree.pushed?.isRepeated == true
        if !hasOnlyCompared {
          if last.map(result.isNews) ?? true { onChange(result) }
          last = result
        }
        isComplete = result.isComplete || hasOnlyCompared
        observer.endRound()
      } catch {
        let failure = ClientFailure(error)
        let canWait =
          failure.concernsSource || failure.reason == .sourceChanged || failure.reason == .busy && last != nil
        guard canWait, tree.isArchive != nil, !Task.isCancelled else {
          try await outage.wait(after: failure)
          try await tree.waitForChanges(atMost: .zero)
          continue
        }
        if exchange(&lastFailure, with: failure.detail) != failure.detail {
          observer.base.warn("\(failure.detail); nothing is deleted, and the push tries again")
        }
        try await unavailable.wait()
      }
      if isComplete { incomplete.reset() }
      try await tree.waitForChanges(atMost: isComplete ? Self.idleInterval : incomplete.next())
    }
  }
}

extension PushResult {
  fileprivate func isNews(after last: PushResult) -> Bool {
    summary.root != last.summary.root || summary.entriesChanged + deleted > 0 || version?.isNew == true
      || unread.map(\.path) != last.unread.map(\.path) || stillDiffers != last.stillDiffers
  }
}

/// Leaves out the warnings that the previous round has given too.
private final class RoundObserver: TransferObserver {
  let base: any TransferObserver
  private let warnings = Mutex((previous: Set<String>(), current: Set<String>()))

  init(_ base: any TransferObserver) { self.base = base }

  func endRound() { warnings.withLock { $0 = ($0.current, []) } }

  func warn(_ message: String) {
    if warnings.withLock({ $0.current.insert(message).inserted && !$0.previous.contains(message) }) {
      base.warn(message)
    }
  }

  func output(_ bytes: [UInt8]) { base.output(bytes) }

  func show<Value>(_ phase: TransferPhase, during body: () async throws -> Value) async throws -> Value {
    try await base.show(phase, during: body)
  }

  func guarding<Value>(
    _ cleanUp: @escaping @Sendable () async -> Void, during body: () async throws -> Value
  ) async throws -> Value {
    try await base.guarding(cleanUp, during: body)
  }
}
