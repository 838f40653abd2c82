import Logging
import StreamDiffCore
import StreamDiffStores
import StreamDiffFiles
import Synchronization

/// Gives each replica of a server its `MigrationHost`.
final class ServerMigrations: Sendable {
  private let configuration: ServerConfiguration
  private let logger: Logger
  private let metrics = MigrationMetrics()
  private let current = Mutex<MigrationHost?>(nil)

  /// Call it once the data directory is locked.
  init(_ configuration: ServerConfiguration, logger: Logger) {
    self.configuration = configuration
    self.logger = logger
    StoreIndex.removeAll(in: MigrationEnvironment.scratchDirectory(of: configuration.replica))
  }

  func host(for replica: Replica, pool: ReadPool, sessions: SyncRegistry, zones: ZoneMonitor?)
    -> MigrationHost
  {
    let host = MigrationHost(
      MigrationEnvironment(
        replica: replica, pool: pool, metrics: metrics, logger: logger,
        credentials: { [configuration] in try configuration.readStoreCredentials() },
        pushes: { sessions.pushes(to: $0).count }))
    current.withLock { exchange(&$0, with: host) }?.cancel()
    Task.detached { await StoreMonitor(host: host, zones: zones).run() }
    return host
  }

  func replicaCloses() { current.withLock { $0.take() }?.cancel() }
  func stop() async { await current.withLock { $0.take() }?.stop() }

  func report(to report: inout StatusReport) {
    metrics.report(to: &report)
    current.withLock { $0 }?.report(to: &report)
  }
}

extension ServerConfiguration {
  /// Blocks.
  @discardableResult
  func readStoreCredentials() throws -> StoreCredentials {
    try StoreCredentials(file: storeCredentials, allowsCleartext: isInsecure)
  }
}
