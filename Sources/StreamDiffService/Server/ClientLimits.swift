import Logging
import StreamDiffCore
import StreamDiffTransport

/// The configured limits on connections and transfers, lowered to what the process's open files and memory allow.
///
/// Other members have 32 connections beyond the limit, so that heartbeats and votes do not wait behind clients. A proxy
/// between members that terminates TLS or HTTP/2 defeats that reserve.
struct ClientLimits {
  /// A follower has a watch, a report and up to two requests open.
  private static let callsPerConnection = 4

  let rpc: RPCLimits
  let transfers: Int
  let queuedReads: Int

  /// Logs each limit that it lowers.
  /// - Parameter reserved: descriptors for another listener.
  /// - Throws: `.refused` for a limit below 1, or if too few descriptors would remain.
  init(_ configuration: ServerConfiguration, reserving reserved: Int, logger: Logger) throws(ClientFailure) {
    guard configuration.limits.connections > 0, configuration.transfers > 0 else {
      throw ClientFailure(.refused, "the limits on connections and transfers must be at least 1")
    }
    var rpc = try configuration.limits.fittingDescriptorLimit(reserving: reserved)
    let bytes = HostResources.memoryBytes
    let budget = MemoryBudget(bytes: bytes)
    let memory = "\(bytes >> 20) MiB of memory"
    if budget.connections < rpc.connections {
      rpc.connections = budget.connections
      logger.notice("\(memory) allow \(rpc.connections) connections; add memory for more")
    } else if rpc.connections < configuration.limits.connections {
      logger.notice(
        "the limit of open files allows \(rpc.connections) connections; raise `ulimit -n` for more")
    }
    if budget.transfers < configuration.transfers {
      logger.notice("\(memory) allow \(budget.transfers) transfers at once; add memory for more")
    }
    rpc.serverCalls = max(rpc.serverCalls, Self.callsPerConnection * rpc.connections)
    self.rpc = rpc
    transfers = min(configuration.transfers, budget.transfers)
    queuedReads = max(configuration.queuedReads, 2 * rpc.connections)
  }
}
