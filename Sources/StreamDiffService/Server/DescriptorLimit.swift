import Glibc
import StreamDiffCore
import StreamDiffTransport

extension RPCLimits {
  /// Raises the soft limit of open files to the hard limit, and lowers the connection limits to what storage leaves over.
  /// - Parameter reserved: descriptors for another listener.
  /// - Throws: `.refused` if too few descriptors would remain.
  func fittingDescriptorLimit(reserving reserved: Int) throws(ClientFailure) -> RPCLimits {
    let resource = __rlimit_resource_t(RLIMIT_NOFILE.rawValue)
    var system = rlimit()
    if getrlimit(resource, &system) == 0, system.rlim_cur < system.rlim_max {
      system.rlim_cur = system.rlim_max
      _ = setrlimit(resource, &system)
    }
    let limit = Int(getdtablesize())
    let inUse = (ProcFileSystem.numbers(in: "/proc/self/fd")?.count ?? 0) + reserved
    guard let budget = DescriptorBudget(limit: limit, inUse: inUse) else {
      throw ClientFailure(
        .refused,
        "the limit of open files is \(limit), too low for storage and connections: raise it to at least "
          + "\(DescriptorBudget.requiredLimit(inUse: inUse)) (`ulimit -n`, or LimitNOFILE in a systemd unit)")
    }
    var limits = self
    let share = min(budget.sockets / 8, 512)
    limits.sockets = min(sockets, budget.sockets)
    limits.reservedConnections = min(reservedConnections, share * 2)
    limits.lingeringConnections = min(lingeringConnections, share / 2)
    // The rest of that share is for sockets that have been accepted and not yet admitted or refused.
    limits.connections = min(connections, budget.sockets - limits.reservedConnections - share)
    return limits
  }
}
