import StreamDiffCore
import StreamDiffFiles
import StreamDiffTransport
import StreamDiffWire

/// The paths of `serve --http`. None of them needs a quorum or waits for the disk.
struct HTTPEndpoints: Sendable {
  let access: HTTPAccess
  let sources: StatusSources
  let version: String
  /// What gRPC health reports for the named services.
  let isReady: @Sendable () -> Bool
  /// `nil` while no replica is open.
  let current: @Sendable () -> KeyspaceCache?
  /// `nil` while no replica is open.
  let rollouts: @Sendable () -> RolloutCache?
  /// Why no replica is open.
  let waiting: @Sendable () -> String?

  func respond(to request: HTTPRequest) async -> HTTPResponse {
    let rights = access.rights(of: request)
    let isReader = rights.allows(Permission(.reader, in: .anyKeyspace))
    switch request.path {
    case "/livez", "/healthz": return HTTPResponse(200, "ok\n")
    case "/readyz": return isReady() ? HTTPResponse(200, "ok\n") : HTTPResponse(503, "not ready\n")
    case "/metrics" where rights.allows(Permission(.reader)):
      var report = await snapshot(for: rights, countsFiles: false).report
      await rollouts()?.report(to: &report)
      ProcessMetrics.report(to: &report)
      return HTTPResponse(200, PrometheusText(report).text, type: PrometheusText.contentType)
    case "/api/status" where isReader:
      return HTTPResponse(
        200, ServerStatus(await snapshot(for: rights, countsFiles: true).response).json.text + "\n",
        type: "application/json")
    case "/api/rollout" where isReader:
      return HTTPResponse(200, await rollout(for: rights).text + "\n", type: "application/json")
    case "/" where isReader: return StatusPage.response
    case "/", "/api/status", "/api/rollout", "/metrics": return access.refusal(of: request)
    default:
      return HTTPResponse(404, "not found: try /, /api/status, /api/rollout, /metrics, /livez or /readyz\n")
    }
  }

  private func rollout(for rights: Rights) async -> JSON {
    let statuses: [JSON] = await rollouts()?.json(for: rights) ?? []
    let histories: [JSON]? = await current()?.histories()?.filter { rights.maySee($0.keyspace) }.map(\.json)
    var connections: [JSON] = []
    for each in current()?.group.sessions.connections ?? [] where rights.maySee(each.keyspace.description) {
      connections.append(await Self.describe(each))
    }
    return .object([
      ("rollouts", .array(statuses)), ("histories", histories.map { .array($0) } ?? .null),
      ("connections", .array(connections)), ("time", .number(UnixTime.milliseconds / 1000)),
    ])
  }

  /// A session counts bytes when it queues them, in bursts that are seconds apart on a slow link. The kernel's count of
  /// acknowledged bytes rises as they arrive, so the page takes the rate of a download from that.
  private static func describe(_ connection: SyncRegistry.Connection) async -> JSON {
    let machine: String? = await connection.link.machine(in: connection.keyspace) ?? connection.writer
    let delivered: UInt64? = await connection.link.sample(measuring: false).kernel?.bytesAcknowledged
    return .object([
      ("number", .number(connection.session)), ("peer", .string(connection.peer)),
      ("machine", machine.map { .string($0) } ?? .null),
      ("author", connection.writer.map { .string(WriterText.short($0)) } ?? .null),
      ("delivered_bytes", delivered.map { .number($0) } ?? .null),
    ])
  }

  private func snapshot(for rights: Rights, countsFiles: Bool) async -> StatusSnapshot {
    let keyspaces = await current()?.keyspaces(countsFiles: countsFiles)
    // The replica may have closed during the wait.
    if let cache = current() {
      let group = cache.group
      let report = sources.report(on: group.replica)
      return StatusSnapshot(
        group.builder.status(with: keyspaces ?? []), report, versions: cache.versions, expiry: cache.expiry,
        of: group.replica,
        for: rights)
    }
    var status = StatusResponse()
    status.role = "starting"
    status.version = version
    var report = sources.report(on: nil)
    report.add(ReplicaMetrics.hasLeader, false)
    report.alarm(
      .critical, waiting() ?? "the server is not open",
      remedy:
        "If this lasts, start all members in `--peers`, or add a joining server with `streamdiff member add`."
    )
    return StatusSnapshot(status, report, of: nil, for: rights)
  }
}
