import StreamDiffCore
import StreamDiffSync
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
      let json = JSON.object([("rollouts", .array(await rollouts()?.json(for: rights) ?? []))])
      return HTTPResponse(200, json.text + "\n", type: "application/json")
    case "/" where isReader: return StatusPage.response
    case "/", "/api/status", "/api/rollout", "/metrics": return access.refusal(of: request)
    default:
      return HTTPResponse(404, "not found: try /, /api/status, /api/rollout, /metrics, /livez or /readyz\n")
    }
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
      .critical, waiting() ?? "the replica is not open",
      remedy:
        "If this lasts, start all members in `--peers`, or add a joining server with `streamdiff member add`."
    )
    return StatusSnapshot(status, report, of: nil, for: rights)
  }
}
