import StreamDiffCore
import StreamDiffStorage
import StreamDiffWire

/// One call's access to a snapshot or to a view of the live state, under a lease.
final class SnapshotRead: Sendable {
  /// How soon a running call notices that its lease is lost.
  private static let checkPeriod = Duration.milliseconds(200)

  let manifest: SnapshotManifest
  private let catalog: SnapshotCatalog
  private let lease: String
  private let ownsLease: Bool
  private let live: StateView?

  static func isRequested(by metadata: Metadata) -> Bool { metadata[SnapshotMetadata.index] != nil }

  static let writeRefusal = GRPCStatus(.invalidArgument, "a snapshot is read-only")

  /// - Parameter lease: the caller's lease; `nil` takes one for this call.
  init(of index: LogIndex, in catalog: SnapshotCatalog, lease: String?, holder: String) throws {
    if let lease { try catalog.renew(lease, on: index) }
    let leased = lease.flatMap(catalog.liveView)
    guard let manifest = leased?.manifest ?? catalog[index]?.manifest else {
      throw SnapshotCatalog.missing(index)
    }
    self.manifest = manifest
    live = leased?.view
    self.catalog = catalog
    ownsLease = lease == nil
    self.lease = try lease ?? catalog.grant(index, to: holder).id
  }

  deinit { if ownsLease { catalog.release(lease) } }

  /// Runs `body` until it returns or the lease is lost. A snapshot's damage is reported as a status, since a repair of
  /// the live state would not mend it.
  /// - Parameters:
  ///   - keyspace: a keyspace whose tree `body` needs.
  ///   - progress: renews the lease whenever it is touched.
  func run<Value: Sendable>(
    treeOf keyspace: KeyspaceName? = nil, progress: IdleTimeout? = nil,
    _ body: @escaping @Sendable (StateView) async throws -> Value
  ) async throws -> Value {
    if let live { return try await holdingLease(progress: progress) { try await body(live) } }
    let index = manifest.index
    do {
      let view = try await holdingLease(progress: nil) { try await self.load(keyspace) }
      return try await holdingLease(progress: progress) { try await body(view) }
    } catch let error as StorageError {
      // The files of a deleted snapshot disappear under its readers.
      try catalog.renew(lease, on: index)
      guard error.code == .damaged else { throw error }
      let error = error.withoutRemedy
      catalog.setDamage("\(error)", of: index)
      throw GRPCStatus(
        .dataLoss, "snapshot \(index.rawValue) is damaged on this server; try another member: \(error)")
    }
  }

  private func load(_ name: KeyspaceName?) async throws -> StateView {
    if name == nil, let view = catalog.openView(of: manifest.index) { return view }
    return try await FileThreads.run { [catalog, manifest] () throws -> StateView in
      let view = try catalog.open(manifest.index)
      guard let name else { return view }
      guard try view.keyspace(named: name).map({ try view.position(of: $0) }) == manifest[name]?.position
      else {
        throw StorageError(
          .damaged, path: catalog.directory.path(of: manifest.index),
          "the root of \(name) differs from the manifest")
      }
      return view
    }
  }

  private func holdingLease<Value: Sendable>(
    progress: IdleTimeout?, _ body: @escaping @Sendable () async throws -> Value
  ) async throws -> Value {
    try await race(
      body,
      { [self] in
        while true {
          try await Task.sleep(for: Self.checkPeriod)
          try catalog.renew(lease, on: manifest.index, idle: progress?.idle ?? .zero)
        }
      })
  }
}
