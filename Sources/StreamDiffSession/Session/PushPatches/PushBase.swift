package import StreamDiffCore
import Synchronization

/// A local copy of what the receiver of a push probably has, and the `PushRoute` of the patch against it. All connections of
/// the push share it.
package final class PushBase: Sendable {
  let receiver: any ComparedReceiver
  /// `nil` if the copy could not be read, and if signatures stand in for it.
  package let content: (any SyncSource)?
  /// The root for which the receiver sends signatures, and the task that waits for them.
  let signatures: (root: Digest, task: Task<SignatureBase, any Error>)?
  /// Whether neither the user nor a sample has suggested that the changes resemble the base. A patch that saves little is
  /// then given up, because a comparison sends new content faster, and can resume.
  let isUnproven: Bool
  private let warn: @Sendable (Fallback) -> Void
  private let route: Mutex<PushRoute>
  private let restored: Mutex<RestoredFiles?> = Mutex(nil)
  private let whole: Mutex<[[UInt8]: Int]> = Mutex([:])

  /// - Parameters:
  ///   - isFiltered: whether the base was read with exclusions.
  ///   - warn: called at most once, when the push begins to compare instead.
  package init(
    _ scanned: Result<any SyncSource, Fallback>, isFiltered: Bool, isUnproven: Bool = false,
    of receiver: any ComparedReceiver,
    warn: @escaping @Sendable (Fallback) -> Void
  ) {
    self.receiver = receiver
    self.warn = warn
    self.isUnproven = isUnproven
    content = try? scanned.get()
    signatures = nil
    route = Mutex(PushRoute(base: scanned.map(\.tree.position), isFiltered: isFiltered))
  }

  /// A base that the receiver describes. Calls `fetch` at once.
  package init(
    at position: KeyspacePosition, of receiver: any ComparedReceiver,
    fetch: @escaping @Sendable () async throws -> SignatureBase
  ) {
    (self.receiver, content, isUnproven, warn) = (receiver, nil, false, { _ in })
    signatures = (position.root, Task(operation: fetch))
    route = Mutex(PushRoute(base: .success(position), isFiltered: false))
  }

  deinit { signatures?.task.cancel() }

  /// See `RootPatch.isRough`.
  package var isRough: Bool { signatures != nil }

  var action: PushRoute.Action { route.withLock(\.action) }

  var restoredFiles: RestoredFiles? { restored.withLock { $0 } }

  /// For each large file, the bytes of the last patch for which this copy has saved nothing.
  package var wholeBytes: [[UInt8]: Int] {
    get { whole.withLock { $0 } }
    set { whole.withLock { $0 = newValue } }
  }

  /// Makes the receiver take some files from a channel's version, whatever this copy holds.
  package func restore(_ files: RestoredFiles) {
    restored.withLock { $0 = files }
    step(.foundBaseline)
  }

  /// - Returns: `nil` unless the copy can give a patch to `source`.
  package func content(forPatchTo source: KeyspacePosition) -> (any SyncSource)? {
    route.withLock { $0.isWorthEncoding(to: source) } ? content : nil
  }

  /// Whether the receiver has applied the patch.
  package var isUsed: Bool { route.withLock(\.isPatched) }

  /// See `PushRoute.explanation`.
  package func fallback(payloadBytes: UInt64) -> Fallback? {
    route.withLock { $0.explanation(payloadBytes: payloadBytes) }
  }

  package func step(_ event: PushRoute.Event) {
    let abandoned: Fallback? = route.withLock { route in
      let wasAbandoned = route.fallback != nil
      route.step(event)
      return wasAbandoned ? nil : route.fallback
    }
    abandoned.map(warn)
  }

  /// The content, for a writer that would otherwise download `stored` to encode a patch of its own.
  /// - Returns: `nil`, after the warning, unless it is a copy of `stored`.
  package func content(standingInFor stored: KeyspacePosition) -> (any SyncSource)? {
    guard let obstacle = route.withLock({ $0.obstacle(toStandingInFor: stored) }) else { return content }
    step(.unusable(obstacle))
    return nil
  }
}
