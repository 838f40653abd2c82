package import Logging
import StreamDiffReplica
import StreamDiffTransport
import StreamDiffWire

/// What an upgrade does with a call that is running.
enum UpgradeTreatment {
  /// The client continues where it was, so the server ends the call at once.
  case interrupt
  /// The call cannot continue in another process, so the upgrade waits for it.
  case finishFirst
  /// The call is short, or ends by itself when the server drains.
  case drain

  /// How long an upgrade waits for `finishFirst` calls, while the server still serves.
  static let wait = Duration.seconds(30)
  /// How long calls may drain, while new connections wait. Clients give up on a silent server after 10 s.
  static let grace = Duration.seconds(5)

  init(_ call: GRPCRequestHead) {
    switch call.path.split(separator: "/").last {
    case "Sync": self = SnapshotRead.isRequested(by: call.metadata) ? .finishFirst : .interrupt
    case "Watch", "Copy", "Patch": self = .interrupt
    case "Scan", "List", "Read", "Export", "Scrub", "Compact", "Heal": self = .finishFirst
    default: self = .drain
    }
  }
}

extension ServerConfiguration {
  /// Checks the settings, the certificates and the data format. It locks, binds and writes nothing, so it works beside a
  /// running server. Blocks.
  package func probe(logger: Logger) throws {
    try checkListener()
    _ = try limits.fittingDescriptorLimit(reserving: ServerMonitoring(self).descriptors)
    if let tls {
      let credentials = try TLSCredentials.load(tls, isServer: true, logger: logger)
      // A server starts with such a certificate and raises an alarm, so the probe only warns.
      if replica.joins || replica.peers.count > 1,
        let refusal = credentials.refusalByMembers(reachingAt: replica.ownHosts(as: replica.nodeID))
      {
        logger.warning("\(refusal)")
      }
    }
    _ = try readStoreCredentials()
    try DataDirectory.checkFormat(of: replica.directory, replica.fileSystem)
    _ = try ServerTuning(
      flags: tunables, directory: replica.directory, fileSystem: replica.fileSystem, logger: logger)
  }
}
