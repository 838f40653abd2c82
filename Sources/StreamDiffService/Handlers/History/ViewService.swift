import Glibc
import NIOCore
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffTransport
import StreamDiffWire

/// `streamdiff.v1.Snapshots/AcquireView`, which lets several calls read all keyspaces at one index.
struct ViewService: Sendable {
  let replica: Replica
  let reads: ReadGate
  let catalog: SnapshotCatalog
  let pool: ReadPool

  var router: RPCRouter {
    RPCRouter([
      "/\(SnapshotService.name)/AcquireView": .unary { call in
        call.respondLater {
          do { return ViewResponse(try await acquire(call)) } catch {
            replica.noteDamage(error)
            throw error
          }
        }
      }
    ])
  }

  private func acquire(_ call: UnaryCall) async throws -> LeasedView {
    guard !SnapshotRead.isRequested(by: call.metadata) else {
      throw GRPCStatus(.invalidArgument, "a view shows the present state: call Acquire to read a snapshot")
    }
    let view = try await reads.admitView(ReadCall(.export, of: nil, call.metadata))
    let rights = call.caller.rights
    let keyspaces = try await pool.run { try view.addingDeadlines(to: view.manifestKeyspaces()) }
      .filter { rights.allows(Permission(.reader, in: .keyspace($0.name))) }
    for keyspace in keyspaces {
      if let refusal = replica.refusal(of: keyspace.name) { throw refusal }
    }
    let manifest = SnapshotManifest(
      index: view.index, kind: .export, created: UInt64(clamping: time(nil)), keyspaces: keyspaces)
    let origin = ExportOrigin(group: await replica.groupID(pool: pool), term: view.term, epochs: view.epochs)
    let live = SnapshotCatalog.LiveView(view: view, manifest: manifest) { [weak replica] in
      replica.flatMap { StateFiles(of: $0.store) } != nil
    }
    var leased = try await pool.run {
      var leased = LeasedView(
        lease: "", manifest: manifest, origin: origin, keptVersions: [:],
        isComplete: rights.allows(Permission(.reader)))
      leased.lastVersions = try view.lastVersions(of: manifest)
      var space: Int = LeasedView.historyBytes
      for name in leased.lastVersions.keys.sorted() where view.isVersioned(name) {
        leased.keptVersions[name] = try view.versionState(of: name)?.keep
        guard let history = try view.taggedHistory(of: name) else { continue }
        space -= history.encode().count + history.encodeLedger().count
        if space >= 0 { leased.histories[name] = history }
      }
      for name in manifest.keyspaces.filter({ $0.kind == .directory }).map(\.name) {
        leased.topModes[name] = .closed
        guard let modes = try? view.topModes(of: name) else { continue }
        let versions: [VersionRecord] = leased.histories[name]?.versions ?? []
        leased.topModes[name] = versions.reduce(modes.mode(of: nil)) {
          $0.intersection(modes.mode(of: $1.number.rawValue))
        }
      }
      return leased
    }
    leased.lease = try catalog.grant(live, to: call.peer).id
    return leased
  }
}
