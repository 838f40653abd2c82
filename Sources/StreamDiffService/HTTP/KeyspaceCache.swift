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
    var isRefreshing = false
    var nextRefresh = ContinuousClock.now
  }

  private static let timeout = Duration.milliseconds(500)
  /// A refresh that takes longer is followed by a pause of `pauseFactor` times the excess.
  private static let cheapRefresh = Duration.milliseconds(5)
  private static let pauseFactor = 50
  /// How long a refresh counts files. The next one continues.
  private static let countingTime = Duration.milliseconds(100)
  private static let longestPause = Duration.seconds(30)

  let group: GroupService
  private let state = AsyncCondition(State())

  init(_ group: GroupService) { self.group = group }

  /// - Returns: `nil` until the first refresh has succeeded.
  func keyspaces() async -> [StatusResponse.KeyspaceStatus]? {
    refreshIfDue()
    _ = try? await withDeadline(.now + Self.timeout) { [state] in
      try await state.waitUnlessCancelled { $0.isRefreshing ? nil : true }
    }
    return state.withLock { $0.keyspaces }
  }

  /// The versions as of the last refresh.
  var versions: VersionStatus { state.withLock { $0.versions } }

  private func refreshIfDue() {
    let start = ContinuousClock.now
    guard state.withLock({ start >= $0.nextRefresh && !exchange(&$0.isRefreshing, with: true) }) else {
      return
    }
    group.replica.refreshedView(of: nil) { [group, state] view in
      let versions = (try? view.get()).map(VersionStatus.init) ?? VersionStatus()
      let pause = min((start.duration(to: .now) - Self.cheapRefresh) * Self.pauseFactor, Self.longestPause)
      Task {
        var keyspaces: [StatusResponse.KeyspaceStatus]?
        if case .success(let view) = view {
          keyspaces = await group.builder.countedKeyspaces(view, on: group.pool, within: Self.countingTime)
        }
        state.update { [keyspaces] state in
          state.keyspaces = keyspaces
          state.versions = versions
          state.isRefreshing = false
          state.nextRefresh = .now + pause
        }
      }
    }
  }
}
