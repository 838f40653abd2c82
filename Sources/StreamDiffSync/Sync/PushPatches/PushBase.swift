import StreamDiffCore
import Synchronization

/// A local copy of what the receiver of a push probably has, and what has become of the patch against it. All connections
/// of the push share it.
package final class PushBase: Sendable {
  private enum Stage {
    /// Holds the number of connections that have accepted the patch. None has applied any of it.
    case offered(attempts: Int)
    case applying
    case applied
    case abandoned(reason: String)
  }

  /// A patch starts again after a broken connection. After so many, a comparison takes over, which keeps what has arrived.
  private static let maximumAttempts = 2

  private let scanned: Result<any SyncSource, any Error>
  private let isFiltered: Bool
  private let warn: @Sendable (_ reason: String) -> Void
  private let stage = Mutex(Stage.offered(attempts: 0))

  /// - Parameters:
  ///   - isFiltered: whether the base was read with exclusions.
  ///   - warn: called at most once, when the push begins to compare instead.
  package init(
    _ scanned: Result<any SyncSource, any Error>, isFiltered: Bool = false,
    warn: @escaping @Sendable (_ reason: String) -> Void
  ) {
    (self.scanned, self.isFiltered, self.warn) = (scanned, isFiltered, warn)
  }

  /// Whether the receiver has applied the patch.
  package var isUsed: Bool {
    switch stage.withLock({ $0 }) {
    case .applying, .applied: true
    case .offered, .abandoned: false
    }
  }

  /// Why the push has compared instead.
  package var fallback: String? {
    if case .abandoned(let reason) = stage.withLock({ $0 }) { reason } else { nil }
  }

  /// The content against which the next connection may offer a patch to `source`.
  func content(for source: any SyncSource) -> (any SyncSource)? {
    guard case .offered(..<Self.maximumAttempts) = stage.withLock({ $0 }), let content = try? scanned.get(),
      RootPatchPolicy(patchBytes: .max).isWorthEncoding(from: content.tree.position, to: source.tree.position)
    else { return nil }
    return content
  }

  /// The content, for a writer that would otherwise download `stored` to encode a patch of its own.
  /// - Returns: `nil`, after the warning, unless it is a copy of `stored`.
  package func content(standingInFor stored: KeyspacePosition) -> (any SyncSource)? {
    switch scanned {
    case .failure(let failure): abandon(because: "\(failure)")
    case .success where stored.entries == 0: abandon(because: "the keyspace is empty")
    case .success(let base) where base.tree.root != stored.root:
      abandon(because: mismatch(of: base, with: stored.root))
    case .success(let base): return base
    }
    return nil
  }

  /// Takes the hello of a receiver whose content differs from `source`.
  func connect(to receiver: Hello, from source: any SyncSource) {
    switch stage.withLock({ $0 }) {
    case .offered(let attempts) where receiver.takesPatch:
      stage.withLock { $0 = .offered(attempts: attempts + 1) }
    case .offered(..<Self.maximumAttempts): abandon(because: obstacle(at: receiver, source))
    case .offered, .applying: abandon(because: "the patch was interrupted")
    case .applied, .abandoned: break
    }
  }

  private func obstacle(at receiver: Hello, _ source: any SyncSource) -> String {
    switch scanned {
    case .failure(let failure): "\(failure)"
    case .success where receiver.draft == .resumed: "it resumes an interrupted push"
    case .success where receiver.entries == 0: "the keyspace is empty"
    case .success(let base) where base.tree.root != receiver.root:
      mismatch(of: base, with: receiver.root)
    case .success where receiver.deadlines != nil || source.deadlineSummary != nil:
      "some keys expire, and a patch carries no deadlines"
    case .success where source.tree.count == 0: "the source is empty"
    case .success where content(for: source) == nil: "most of the source is new"
    case .success: "the server is older, or runs with --delta never"
    }
  }

  private func mismatch(of base: any SyncSource, with root: Digest?) -> String {
    "the base has root \(base.tree.root), and the keyspace \(root?.description ?? "none")"
      + (isFiltered ? "; the roots also differ if the keyspace holds paths that --exclude leaves out" : "")
  }

  /// Notes that the receiver has acknowledged operations of the patch, or sealed them.
  /// - Returns: whether these are the first.
  func noteApplied(isSealed: Bool) -> Bool {
    let former = stage.withLock { exchange(&$0, with: isSealed ? .applied : .applying) }
    return if case .offered = former { true } else { false }
  }

  package func abandon(because reason: String) {
    let isFirst = stage.withLock { stage in
      if case .abandoned = stage { return false }
      stage = .abandoned(reason: reason)
      return true
    }
    if isFirst { warn(reason) }
  }
}
