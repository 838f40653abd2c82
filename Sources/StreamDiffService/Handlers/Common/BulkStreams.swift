import StreamDiffCore
import StreamDiffFiles
import StreamDiffTransport

/// Puts the streams that carry bulk data outside a session under the server's governors, and their connections under its
/// `congestion` setting.
struct BulkStreams: Sendable {
  /// A watch is not among them: its notices are small and urgent.
  private static let clientMethods: Set<String> = paths(
    "KeyValue/Scan", "Files/List", "Files/Read", "Snapshots/Export", "Snapshots/Read", "Versions/Diff")
  private static let memberMethods: Set<String> = paths("Peer/Patch", "Peer/Copy")

  /// For everything that the server sends.
  let governor: SendGovernor
  /// For what it sends to clients. It lies within `governor`.
  let clients: SendGovernor
  let tuning: ServerTuning
  /// Not set for a single server.
  let pressure: SharedClosure<@Sendable () -> ReplicationPressure> = SharedClosure()

  private static func paths(_ methods: String...) -> Set<String> {
    Set(methods.map { "/streamdiff.v1.\($0)" })
  }

  func wrap(_ router: RPCRouter) -> RPCRouter {
    var wrapped = router.intercepted { call, _, body in
      body(call)
    } stream: { stream, body in
      if Self.clientMethods.contains(stream.path) {
        govern(responsesOf: stream)
      } else if Self.memberMethods.contains(stream.path) {
        stream.govern(by: flow(toMember: stream.peer).wait)
      }
      defer { stream.govern(by: nil) }
      try await body(stream)
    }
    wrapped.onBulk = { steer($0, to: $1) }
    return wrapped
  }

  func govern(responsesOf stream: ServerStream) { stream.govern(by: BulkFlow(clients).wait) }

  /// As for replication, only a `rate-max` that is set for the member's address applies.
  func flow(toMember peer: String) -> BulkFlow {
    BulkFlow(governor) { tuning.table.replicationSettings(for: TuningPeer(connection: peer)).rateMax }
  }

  /// Makes a connection yield to replication, collects its advice, and gives it the congestion control that the operator has chosen, if any.
  func steer(_ link: ConnectionLink, to peer: String) {
    link.yield { [pressure] in pressure.current?() ?? .low }
    link.onAdvice { [board = tuning.advice] in board.note($0, peer: peer, isSending: true) }
    let settings = tuning.settings(for: peer)
    guard !settings.leavesCongestionOpen else { return }
    link.holdCongestion()
    guard let control = CongestionControl(rawValue: settings.congestion.rawValue) else { return }
    Task { [refusals = tuning.refusals] in
      if let refusal = await link.use(control), case .bySystem = refusal {
        refusals.report(control, "\(refusal)")
      }
    }
  }
}
