import StreamDiffCore
import StreamDiffStorage
import StreamDiffTransport
import StreamDiffWire

/// The sizes and roots of a replica's keyspaces, for scrapes and the page.
///
/// They need up-to-date Merkle trees. The cache limits the time spent on that however often clients poll, and answers
/// with older values while the disk hangs.
final class KeyspaceCache: Sendable {
  private struct State {
    var keyspaces: [StatusResponse.KeyspaceStatus]?
    var versions = VersionStatus()
    var histories: [PublishedHistory]?
    var expiry = ExpiryStatus()
    var isRefreshing = false
    var nextRefresh = ContinuousClock.now
    var isCounting = false
    var nextCount = ContinuousClock.now
  }

  private static let timeout = Duration.milliseconds(500)
  /// A refresh that takes longer is followed by a pause of `pauseFactor` times the excess.
  private static let cheapRefresh = Duration.milliseconds(5)
  private static let pauseFactor = 50
  private static let longestPause = Duration.seconds(30)
  /// How long a count of files runs. The next one continues, after a pause of `countingPauseFactor` times the excess.
  private static let countingTime = Duration.milliseconds(100)
  private static let countingPauseFactor = 10

  let group: GroupService
  private let state = AsyncCondition(State())

  init(_ group: GroupService) { self.group = group }

  /// - Parameter countsFiles: whether to count the files of directories that have changed. Metrics need no counts.
  /// - Returns: `nil` until the first refresh has succeeded.
  func keyspaces(countsFiles: Bool) async -> [StatusResponse.KeyspaceStatus]? {
    refreshIfDue(countsFiles: countsFiles)
    _ = try? await withDeadline(.now + Self.timeout) { [state] in
      try await state.waitUnlessCancelled { $0.isRefreshing || countsFiles && $0.isCounting ? nil : true }
    }
    return state.withLock { $0.keyspaces }?.map { keyspace in
      var keyspace = keyspace
      if keyspace.kind == .directory, let root = keyspace.root {
        keyspace.files = group.replica.fileCounter[root]
      }
      return keyspace
    }
  }

  /// The versions and channels of each versioned keyspace; `nil` while the replica cannot be read.
  func histories() async -> [PublishedHistory]? {
    // The page asks for the status at the same time, which then shares this refresh and needs the counts.
    _ = await keyspaces(countsFiles: true)
    return state.withLock { $0.histories }
  }

  /// The versions as of the last refresh.
  var versions: VersionStatus { state.withLock { $0.versions } }
  /// The deadlines as of the last refresh.
  var expiry: ExpiryStatus { state.withLock { $0.expiry } }

  private func refreshIfDue(countsFiles: Bool) {
    let start = ContinuousClock.now
    guard state.withLock({ start >= $0.nextRefresh && !exchange(&$0.isRefreshing, with: true) }) else {
      return
    }
    group.replica.refreshedView(of: nil) { [self] refreshed in
      let view = try? refreshed.get()
      let keyspaces = view.map { group.builder.keyspaces($0, roots: true) }
      let versions = view.map(VersionStatus.init) ?? VersionStatus()
      let histories = view.map { view in versions.logs.map { PublishedHistory($0.log, of: $0.name, in: view) }
      }
      let expiry = view.map(ExpiryStatus.init) ?? ExpiryStatus()
      let pause = min((start.duration(to: .now) - Self.cheapRefresh) * Self.pauseFactor, Self.longestPause)
      if let view { group.replica.space.measureIfDue(group.replica, view) }
      if countsFiles, let view, let keyspaces { countIfDue(keyspaces, of: view) }
      state.update { state in
        state.keyspaces = keyspaces
        state.versions = versions
        state.histories = histories
        state.expiry = expiry
        state.isRefreshing = false
        state.nextRefresh = .now + pause
      }
    }
  }

  /// Leaves the counts in the replica's `FileCounter`.
  private func countIfDue(_ keyspaces: [StatusResponse.KeyspaceStatus], of view: StateView) {
    let start = ContinuousClock.now
    guard state.withLock({ start >= $0.nextCount && !exchange(&$0.isCounting, with: true) }) else { return }
    Task { [group, state] in
      _ = await group.builder.countFiles(in: keyspaces, of: view, on: group.pool, within: Self.countingTime)
      let excess = start.duration(to: .now) - Self.cheapRefresh
      state.update { state in
        state.isCounting = false
        state.nextCount = .now + min(excess * Self.countingPauseFactor, Self.longestPause)
      }
    }
  }
}
