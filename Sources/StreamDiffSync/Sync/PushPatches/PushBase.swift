import StreamDiffCore
import Synchronization

/// A local copy of what the receiver of a push probably has, and what has become of the patch against it. All connections
/// of the push share it.
package final class PushBase: Sendable {
  private struct State {
    /// The connections that have accepted a patch.
    var attempts = 0
    /// The bytes of patches that they have sent, and the new content in the largest of these.
    var sentBytes = 0
    var contentBytes = 0
    /// Whether a receiver has applied operations of a patch.
    var isUsed = false
    var isSealed = false
    /// Why the patch leaves out files; `nil` if it is whole.
    var omission: String?
    /// Whether the receiver needs the entries of a very long file one by one.
    var lacksLongLists = false
    /// Why the push has compared instead.
    var fallback: String?

    /// A patch starts again after a broken connection. If that keeps happening, a comparison takes over, which keeps what
    /// has arrived.
    var mayOffer: Bool {
      !isSealed && fallback == nil && (attempts < 2 || attempts < 8 && sentBytes <= contentBytes / 4)
    }
  }

  private let scanned: Result<any SyncSource, any Error>
  private let isFiltered: Bool
  private let warn: @Sendable (_ reason: String) -> Void
  private let state = Mutex(State())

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
  package var isUsed: Bool { state.withLock(\.isUsed) }

  /// Why the push has compared instead, or has compared much besides a partial patch.
  package var fallback: String? { state.withLock(\.fallback) }

  /// The content against which the next connection may offer a patch to `source`.
  func content(for source: any SyncSource) -> (any SyncSource)? {
    guard state.withLock(\.mayOffer), let content = try? scanned.get(),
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
    let former = state.withLock { $0 }
    if receiver.takesPatch {
      state.withLock { $0.attempts += 1 }
    } else if !former.isSealed {
      abandon(
        because: former.mayOffer && !former.isUsed
          ? obstacle(at: receiver, source) : "the patch was interrupted")
    }
  }

  func obstacle(at receiver: Hello, _ source: any SyncSource) -> String {
    switch scanned {
    case .failure(let failure): "\(failure)"
    case .success where receiver.draft == .resumed: "it resumes an interrupted push"
    case .success where receiver.entries == 0: "the keyspace is empty"
    case .success(let base) where base.tree.root != receiver.root:
      mismatch(of: base, with: receiver.root)
        + (receiver.kind != .directory
          ? ""
          : receiver.takesPatch
            ? "; the keyspace has the base's version of hardly any changed file"
            : "; a server that is older, or runs with --delta never, cannot patch only the files that match")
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

  /// Notes the size of the patch that a connection begins, and why it leaves out files.
  func noteBegun(contentBytes: Int, omission: String?, lacksLongLists: Bool) {
    state.withLock { state in
      state.contentBytes = max(state.contentBytes, contentBytes)
      (state.omission, state.lacksLongLists) = (omission, lacksLongLists)
    }
  }

  func noteSent(_ bytes: Int) { state.withLock { $0.sentBytes += bytes } }

  /// Notes that the receiver has acknowledged operations of the patch, or sealed them.
  func noteApplied(isSealed: Bool) { state.withLock { ($0.isUsed, $0.isSealed) = (true, isSealed) } }

  /// Gives up the patch without a warning if an earlier one has brought the files that it could.
  func withdraw(because reason: String) {
    if state.withLock(\.isUsed) { noteApplied(isSealed: true) } else { abandon(because: reason) }
  }

  /// Takes the size of all patches and chunks that the push has sent.
  func finish(payloadBytes: UInt64) {
    state.withLock { state in
      if state.lacksLongLists, state.sentBytes >= max(Int(Fallback.notableBytes), state.contentBytes / 2) {
        state.fallback = state.fallback ?? Fallback.olderPeer.description
      }
      guard payloadBytes >= UInt64(state.sentBytes) + Fallback.notableBytes else { return }
      state.fallback = state.fallback ?? state.omission
    }
  }

  package func abandon(because reason: String) {
    let isFirst = state.withLock { state in
      guard state.fallback == nil else { return false }
      (state.fallback, state.isUsed) = (reason, false)
      return true
    }
    if isFirst { warn(reason) }
  }
}
