import StreamDiffCore
import StreamDiffStores
import StreamDiffTransport
import StreamDiffWire

/// `streamdiff.v1.Migration`.
struct MigrationService: Sendable {
  static let name = "streamdiff.v1.Migration"

  let host: MigrationHost
  let snapshots: SnapshotService

  var router: RPCRouter {
    var router = RPCRouter()
    func add(
      _ method: String, isExclusive: Bool = true,
      _ body: @escaping @Sendable (MigrationControl) async throws -> MigrationStatus
    ) {
      router.merge(
        RPCRouter([
          "/\(Self.name)/\(method)": .unary { call in
            call.respondLater {
              try await run(MigrationRequest(decoding: call.request), isExclusive: isExclusive, body)
            }
          }
        ]))
    }
    add("Start", start)
    add("StartWithOptions", start)
    add("Status", isExclusive: false) { try await $0.status() }
    add("Cutover") { try await $0.cutover() }
    add("Rollback") { try await $0.rollback() }
    add("Finish") { try await $0.finish() }
    return router
  }

  @Sendable private func start(_ control: MigrationControl) async throws -> MigrationStatus {
    var status = try await MigrationStart(
      host: host, keyspace: control.keyspace, request: control.request, snapshot: snapshot
    )
    .run()
    if !status.id.isEmpty {
      status.notes += try await StaleCopies(keyspace: control.keyspace, status: status).notes()
    }
    return status
  }

  private func run(
    _ request: MigrationRequest, isExclusive: Bool, _ body: (MigrationControl) async throws -> MigrationStatus
  ) async throws -> MigrationStatus {
    let name = try KeyValueService.keyspace(request.keyspace)
    if let fault = request.limits.fault { throw GRPCStatus(.invalidArgument, fault) }
    try await host.environment.replica.waitForLeader()
    try await host.environment.replica.waitUntilCurrent()
    let control = MigrationControl(
      host: host, keyspace: host[name], request: request, snapshots: snapshots.keeper)
    do {
      return try await isExclusive ? host.exclusively(name) { try await body(control) } : body(control)
    } catch let error as StoreError {
      throw RPCError(store: error)
    } catch let error as MigrationSuperseded {
      throw GRPCStatus(.unavailable, "\(error): try again")
    }
  }

  @Sendable private func snapshot() async throws -> LogIndex {
    try await snapshots.create().snapshots[0].manifest.index
  }
}
