import Glibc
import StreamDiffCore
import StreamDiffStorage
import StreamDiffWire
import Synchronization

/// The published snapshots of a server, their leases, and the databases that are open for readers.
final class SnapshotCatalog: Sendable {
  /// How long a snapshot without a lease stays open for the next reader.
  private static let linger = Duration.seconds(10)
  /// Each view of the live state keeps replaced entries on disk.
  private static let liveViewLimit = 16

  /// A view of the live state, which only the holder of its lease can read.
  struct LiveView: Sendable {
    let view: StateView
    let manifest: SnapshotManifest
    /// Whether the replica still has this state open. Otherwise the view keeps it from reopening.
    let isOpen: @Sendable () -> Bool
  }

  private struct State {
    var snapshots: [LogIndex: SnapshotInfo] = [:]
    var leases = LeaseTable()
    var views: [LogIndex: (view: StateView, used: Duration)] = [:]
    /// By the id of their lease.
    var liveViews: [String: LiveView] = [:]
  }

  let directory: SnapshotDirectory
  private let state = Mutex(State())
  /// Held while a database opens, so that each opens once and the limit holds.
  private let opening = Mutex(())
  private let openLimit = DescriptorBudget.openSnapshots(limit: Int(getdtablesize()))
  private let start = ContinuousClock.now

  init(in dataDirectory: String) { directory = SnapshotDirectory(in: dataDirectory) }

  var now: Duration { start.duration(to: .now) }

  /// The oldest first.
  var snapshots: [SnapshotInfo] { state.withLock { $0.snapshots }.sorted { $0.key < $1.key }.map(\.value) }
  var leases: [SnapshotLease] { state.withLock { $0.leases }.valid(now: now) }

  subscript(index: LogIndex) -> SnapshotInfo? { state.withLock { $0.snapshots[index] } }

  func add(_ snapshot: SnapshotInfo) { state.withLock { $0.snapshots[snapshot.manifest.index] = snapshot } }
  func setPinned(_ bytes: UInt64, of index: LogIndex) {
    state.withLock { $0.snapshots[index]?.pinnedBytes = bytes }
  }
  func setDamage(_ detail: String, of index: LogIndex) {
    state.withLock { $0.snapshots[index]?.damage = detail }
  }

  /// Stops serving a snapshot and revokes its leases.
  /// - Returns: the number of revoked leases; `nil` if a lease has protected the snapshot.
  func withdraw(_ index: LogIndex, because reason: String, sparesLeased: Bool) -> Int? {
    defer { closeIdle() }
    return state.withLock { state in
      if sparesLeased, state.leases.isLeased(index, now: now) { return nil }
      state.snapshots[index] = nil
      return state.leases.revoke(because: "the snapshot was deleted: \(reason)", now: now) {
        $0.index == index
      }.count
    }
  }

  static func missing(_ index: LogIndex) -> GRPCStatus {
    GRPCStatus(
      .notFound, "there is no snapshot \(index.rawValue) on this server: see `streamdiff snapshot list`")
  }

  // MARK: Leases

  func grant(_ index: LogIndex, to holder: String) throws -> SnapshotLease {
    try state.withLock { state in
      guard state.snapshots[index] != nil else { throw Self.missing(index) }
      return try grant(index, to: holder, in: &state.leases)
    }
  }

  func grant(_ live: LiveView, to holder: String) throws -> SnapshotLease {
    try state.withLock { state in
      guard state.liveViews.count < Self.liveViewLimit else {
        throw GRPCStatus(
          .resourceExhausted,
          "\(Self.liveViewLimit) backups are reading this member: try again later, or see `streamdiff snapshot leases`"
        )
      }
      let lease = try grant(live.manifest.index, to: holder, in: &state.leases)
      state.liveViews[lease.id] = live
      return lease
    }
  }

  private func grant(_ index: LogIndex, to holder: String, in leases: inout LeaseTable) throws
    -> SnapshotLease
  {
    var random = SystemRandomNumberGenerator()
    guard let lease = leases.grant(index, to: holder, now: now, using: &random) else {
      throw GRPCStatus(
        .resourceExhausted, "\(LeaseTable.capacity) leases are held: try again later, or revoke some")
    }
    return lease
  }

  func liveView(of lease: String) -> LiveView? { state.withLock { $0.liveViews[lease] } }

  /// Releases the live views whose lease has ended or whose replica has closed, or `all` of them.
  func releaseLiveViews(all: Bool = false) {
    for (id, live) in state.withLock({ $0.liveViews }) {
      let isKept = !all && live.isOpen()
      state.withLock { state in
        if !isKept {
          state.leases.revoke(because: "the server has closed its state", now: now) { $0.id == id }
        }
        if !state.leases.valid(now: now).contains(where: { $0.id == id }) { state.liveViews[id] = nil }
      }
    }
  }

  /// - Parameter idle: the time since the reader's last progress.
  /// - Throws: FAILED_PRECONDITION if the lease is lost.
  func renew(_ id: String, on index: LogIndex, idle: Duration = .zero) throws(GRPCStatus) {
    let now = now
    guard let loss = state.withLock({ $0.leases.renew(id, on: index, progress: now - idle, now: now) }) else {
      return
    }
    throw GRPCStatus(.failedPrecondition, "the lease on snapshot \(index.rawValue) is lost: \(loss)")
  }

  func release(_ id: String) {
    let live = state.withLock { state in
      state.leases.release(id)
      return state.liveViews.removeValue(forKey: id)
    }
    withExtendedLifetime(live) {}
  }

  func revoke(where matches: (SnapshotLease) -> Bool) -> [SnapshotLease] {
    state.withLock { $0.leases.revoke(because: "an operator revoked it", now: now, where: matches) }
  }

  // MARK: Open databases

  func openView(of index: LogIndex) -> StateView? {
    state.withLock { state in
      state.views[index]?.used = now
      return state.views[index]?.view
    }
  }

  /// Blocks. The caller holds a lease.
  func open(_ index: LogIndex) throws -> StateView {
    try opening.withLock { _ in
      if let view = openView(of: index) { return view }
      if state.withLock({ $0.views.count }) >= openLimit { closeIdle(after: .zero) }
      guard state.withLock({ $0.views.count }) < openLimit else {
        throw GRPCStatus(
          .resourceExhausted,
          "\(openLimit) snapshots are being read, which is the limit: try again later, or ask another member")
      }
      _ = try directory.manifest(of: index)
      let view = try directory.view(of: index)
      state.withLock { $0.views[index] = (view, now) }
      return view
    }
  }

  /// Blocks while the databases close, which happens outside the lock.
  func closeIdle(after linger: Duration = SnapshotCatalog.linger) {
    let former = state.withLock { state in
      let views = state.views
      for (index, open) in views where !state.leases.isLeased(index, now: now) {
        if state.snapshots[index] == nil || now - open.used >= linger { state.views[index] = nil }
      }
      return views
    }
    withExtendedLifetime(former) {}
  }
}
