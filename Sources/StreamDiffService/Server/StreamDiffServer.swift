import CLinux
public import Logging
public import NIOCore
public import NIOPosix
import StreamDiffCore
import StreamDiffReplica
import StreamDiffTransport
import StreamDiffWire
import Synchronization

/// A replica and the services on it, from an open data directory to a drained port. While a new group forms, only its other
/// members are served.
public final class StreamDiffServer: Sendable {
  private let supervisor: ReplicaSupervisor
  private let forwarding: LeaderForwarding
  private let health: HealthMonitor
  private let configuration: ServerConfiguration
  private let limits: ClientLimits
  /// The sync sessions of the open replica.
  private let sessions = Mutex<SyncRegistry?>(nil)
  let pool: ReadPool
  /// For copies between members.
  private let background: ReadPool
  private let tuning: ServerTuning
  private let snapshots: SnapshotKeeper
  private let backups: BackupMonitor
  private let migrations: ServerMigrations
  private let reports: ReportStore
  private let sharingTask: Mutex<Task<Void, any Error>?> = Mutex(nil)
  private let dialer: Dialer
  /// Runs `onSnapshotSave`; `nil` until the start has succeeded, and after the stop.
  private let replayTask = Mutex<Task<Void, Never>?>(nil)
  private let hookTask = Mutex<Task<Void, Never>?>(nil)
  private let sweepTask = Mutex<Task<Void, any Error>?>(nil)
  private let traces: TraceDirectory?
  private let tls: TLSCredentials?
  private let tokens: TokenKeeper?
  private let logger: Logger
  /// `nil` until the port is bound.
  private let listening = Mutex<RPCServer?>(nil)
  private let monitoring: ServerMonitoring
  var statusSources: StatusSources { monitoring.sources }
  /// Shares the sending rate among sessions.
  public let governor = SendGovernor()
  private let bulk: BulkStreams

  public var host: String { listening.withLock { $0?.host } ?? configuration.host }
  public var port: Int { listening.withLock { $0?.port } ?? configuration.port }
  /// `nil` until the group has formed.
  public var replica: Replica? { supervisor.replica }
  /// The address that the server listens on.
  public var address: ServerAddress { ServerAddress(host: host, port: port) }
  /// The address of the status page and the metrics; `nil` without `ServerConfiguration.http`.
  public var httpAddress: ServerAddress? { monitoring.address }

  /// An address at which a hook reaches this server, and for which the server's certificate is valid.
  package var localAddress: ServerAddress {
    let stored = replica.flatMap { $0.members?[$0.raft.id]?.address }
    return address.forLocalClients(
      advertised: [configuration.replica.advertisedAddress, stored].compactMap {
        $0.flatMap { ServerAddress($0) }
      },
      certifiedHosts: tls?.certifiedHosts ?? []
    ) { tls?.isCertified(for: $0) ?? true }
  }

  private init(
    _ configuration: ServerConfiguration, limits: ClientLimits, tuning: ServerTuning, traces: TraceDirectory?,
    snapshots: SnapshotKeeper, monitoring: ServerMonitoring, membership: Membership?, dialer: Dialer,
    logger: Logger
  ) {
    (self.configuration, self.tuning, self.traces) = (configuration, tuning, traces)
    self.limits = limits
    self.logger = logger
    self.snapshots = snapshots
    backups = BackupMonitor(
      directory: configuration.replica.directory, files: configuration.replica.fileSystem,
      hookTimeout: configuration.hooks.onSnapshotSave == nil ? nil : configuration.hooks.timeout,
      logger: logger)
    reports = ReportStore(
      directory: configuration.replica.directory, files: configuration.replica.fileSystem, logger: logger)
    migrations = ServerMigrations(configuration, logger: logger)
    self.monitoring = monitoring
    health = HealthMonitor(timers: configuration.replica.timers, logger: logger)
    tls = dialer.tls
    tokens = dialer.tls.map { TokenKeeper($0, configuration.replica, logger: logger) }
    self.dialer = dialer
    bulk = BulkStreams(governor: governor, clients: SendGovernor(within: governor), tuning: tuning)
    forwarding = LeaderForwarding(dialer: dialer, bulk: bulk)
    pool = ReadPool(threads: configuration.readThreads, queued: limits.queuedReads)
    background = ReadPool(threads: configuration.readThreads, queued: 0, isBackground: true)
    supervisor = ReplicaSupervisor(
      membership: membership, dialer: dialer, pool: pool, background: background, logger: logger)
  }

  /// Reads the file of tunables again. If it has a mistake, that is logged and nothing changes.
  public func reloadTunables() async {
    let tuning = tuning
    try? await NIOThreadPool.singleton.runIfActive { tuning.reload() }
  }

  /// Reads the TLS files and the roles now, instead of within a second. A broken file is logged and changes nothing.
  public func reloadTLS() async { await tls?.reload() }

  /// Opens the data directory and listens. What the log has beyond the state may still be replayed when this returns: calls
  /// wait for it.
  /// - Throws: `StorageError` or `TLSError` naming the file or directory at fault, `GroupStart.Refusal`, or why the address cannot be used.
  public static func start(
    _ configuration: ServerConfiguration, logger: Logger,
    group: any EventLoopGroup = MultiThreadedEventLoopGroup.singleton
  ) async throws -> StreamDiffServer {
    try configuration.checkListener()
    let monitoring = ServerMonitoring(configuration)
    let limits = try ClientLimits(configuration, reserving: monitoring.descriptors, logger: logger)
    let tls = try await NIOThreadPool.singleton.runIfActive {
      try configuration.tls.map { try TLSCredentials.load($0, isServer: true, logger: logger) }
    }
    // A member that listens on loopback, behind a proxy, still has to reach the addresses that its operator named.
    let dialer = Dialer(allowsCleartext: true, tls: tls, loops: group)
    let traces = try configuration.traceDirectory.map { path throws(ClientFailure) in
      try TraceDirectory(path, logger: logger)
    }
    let snapshots = SnapshotKeeper(directory: configuration.replica.directory, logger: logger)
    let plan = try await ForceCheck.plan(configuration.replica, listener: configuration.listener, dialer)
    let (tuning, replica, membership) = try await NIOThreadPool.singleton.runIfActive {
      // First, so that a mistake in the file is found before anything is opened.
      try configuration.readStoreCredentials()
      let tuning = try ServerTuning(
        flags: configuration.tunables, directory: configuration.replica.directory,
        fileSystem: configuration.replica.fileSystem, logger: logger)
      try configuration.checkAddresses(monitoring)
      var settings = configuration.replica
      settings.counters = monitoring.counters
      settings.limits.watchHistory = configuration.watchHistory
      settings.patchCacheBytes = configuration.patchCacheBytes
      settings.patchDiskBytes = configuration.patchDiskBytes
      settings.recordsEpochs = true
      settings.onSnapshotMark = { snapshots.reached($0, $1, obstacle: $2, diskFloor: $3) }
      let (replica, membership) = try Membership.open(settings, plan: plan, dialer: dialer, logger: logger)
      // Clients would take a copy of the directory from before it had an id for another group.
      _ = try? replica?.directoryID()
      snapshots.load()
      return (tuning, replica, membership)
    }
    let server = StreamDiffServer(
      configuration, limits: limits, tuning: tuning, traces: traces, snapshots: snapshots,
      monitoring: monitoring,
      membership: membership,
      dialer: dialer, logger: logger)
    try? await NIOThreadPool.singleton.runIfActive {
      server.backups.load()
      server.reports.load()
    }
    server.reportStatus()
    do {
      try await NIOThreadPool.singleton.runIfActive { try server.tokens?.load(beside: replica) }
      let bound = try await RPCServer.bind(
        host: configuration.host, port: configuration.port, router: server.router(for: replica),
        access: tls.map { AccessControl(credentials: $0, rules: MethodRoles.table) },
        limits: limits.rpc, logger: logger, group: group)
      server.listening.withLock { $0 = bound }
      try await monitoring.listen(beside: bound, server.health, server.supervisor, dialer, logger: logger)
    } catch {
      await server.listening.withLock { $0 }?.drain(grace: .zero)
      await monitoring.stop()
      server.health.stop()
      await server.migrations.stop()
      server.pool.stop()
      server.background.stop()
      snapshots.stop()
      try? await NIOThreadPool.singleton.runIfActive { try replica?.stop() }
      throw error
    }
    for loop in group.makeIterator() { loop.execute { streamdiff_run_soon() } }
    if let replica { server.configure(replica) }
    server.whenFailed { [weak server] _ in server?.health.stop() }
    server.supervisor.start(replica, at: server.address) { server.serve($0) }
    await tls?.checkAsMember { [weak supervisor = server.supervisor] in
      supervisor?.membership?.certifiedHosts(configuration.replica)
    }
    server.startSnapshots()
    server.reports.startSaving()
    let supervisor = server.supervisor
    server.tokens?.start(on: server.pool, network: { supervisor.membership?.network }) { supervisor.replica }
    try await server.startHooks()
    return server
  }

  private func reportStatus() {
    let metrics = ServerMetrics(
      service: supervisor.counters, replica: monitoring.counters, snapshots: snapshots, governor: governor,
      tuning: tuning, tls: tls, version: configuration.version)
    statusSources.add { [supervisor] in supervisor.membership?.report(on: $1, to: &$0) }
    statusSources.add { report, replica in
      report.add(.gauge("watchers", "Open watches."), replica?.watches.count ?? 0)
    }
    statusSources.add { [weak self, limits] report, _ in
      report.add(.gauge("connections_max", "Limit of client connections."), limits.rpc.connections)
      report.add(.gauge("transfers_max", "Limit of transfers that run at once."), limits.transfers)
      report.add(
        .gauge("transfers_waiting", "Transfers that wait for a slot."),
        self?.sessions.withLock { $0 }?.waiting ?? 0)
    }
    statusSources.add { report, replica in
      if let replica { MirrorStatus.report(replica, to: &report) }
    }
    statusSources.add { [backups, tuning] report, _ in
      backups.report(tuning.table.settings(for: nil).server.snapshots, to: &report)
    }
    statusSources.add { [forwarding] report, _ in forwarding.report(to: &report) }
    statusSources.add { [tuning] report, _ in tuning.advice.report(to: &report) }
    statusSources.add { [migrations] report, _ in migrations.report(to: &report) }
    statusSources.add { [tokens] report, _ in tokens?.report(to: &report) }
    statusSources.add { [reports] report, _ in reports.report(to: &report) }
    statusSources.add { [weak self, health, supervisor] report, _ in
      metrics.report(
        to: &report, rpc: self?.listening.withLock { $0 }, network: supervisor.membership?.network)
      report.add(.gauge("ready", "1 while /readyz succeeds."), health.isReady)
      Tracer.shared?.report(to: &report)
    }
  }

  private func startSnapshots() {
    if configuration.hooks.onSnapshotSave != nil {
      let task = Task { [snapshots, supervisor] in
        await snapshots.replay.follow(
          { supervisor.replica }, isConnected: { supervisor.membership?.network.controlLink(to: $0) != nil })
      }
      replayTask.withLock { $0 = task }
    }
    snapshots.start { [supervisor, tuning, governor, backups] in
      supervisor.replica.map {
        AutomaticSnapshots.Context(
          replica: $0, settings: tuning.table.settings(for: nil).server.snapshots,
          areCommitsLate: governor.areCommitsLate, backups: backups,
          heldSnapshots: MigrationJournal.heldSnapshots)
      }
    }
  }

  private func startHooks() async throws {
    let hooks = configuration.hooks
    do { try await hooks.started(self) } catch {
      // In a new task, because this one may be cancelled.
      _ = await Task { try await stop() }.result
      throw error
    }
    let task = Task { [snapshots, backups, supervisor] in await hooks.follow(snapshots, backups, supervisor) }
    hookTask.withLock { $0 = task }
  }

  /// Serves the calls of a newly opened replica, or only those of peers while none is open.
  private func serve(_ replica: Replica?) {
    listening.withLock { $0 }?.serve(router(for: replica))
    if let replica { configure(replica) } else { migrations.replicaCloses() }
  }

  private func configure(_ replica: Replica) {
    let replication = supervisor.membership?.network.replication
    let zones = supervisor.membership?.zones
    zones?.share(backups.repositories)
    forwarding.follow(replica)
    supervisor.membership?.fence.endCalls(of: listening.withLock { $0 })
    bulk.pressure.set { replication?.pressure ?? .low }
    replication?.onAdvice.set { [board = tuning.advice] in board.note($0, peer: $1, isSending: true) }
    tuning.follow { [weak replica, unowned tuning, clients = bulk.clients] settings in
      clients.limitSum(to: settings.serverRateMax)
      replica?.keepLog(bytes: settings.logKeep)
      replication?.follow(tuning.table)
      zones?.use(settings.server.degraded)
    }
    replica.pauseScrub { [governor] in governor.areCommitsLate }
  }

  /// Calls `listener` once: when the replica fails or cannot join its group, or now if that has happened.
  public func whenFailed(_ listener: @escaping @Sendable (any Error) -> Void) {
    supervisor.whenFailed(listener)
  }

  /// Reports NOT_SERVING, accepts no more connections, lets calls run to their end for at most `grace`, and writes
  /// everything accepted to disk, and traces to their files. A leader hands its leadership over first.
  /// - Throws: why the replica failed, now or before.
  public func stop(grace: Duration = .seconds(30)) async throws {
    try await stop { await $0.drain(grace: grace) }
  }

  /// - Throws: `TLSError` if the next binary would replace a working certificate with one that the members refuse.
  package func checkUpgrade() async throws { try await tls?.checkRestart() }

  /// Keeps serving until the running calls that an upgrade would break have ended, or for `UpgradeTreatment.wait`.
  package func prepareForUpgrade() async {
    await listening.withLock { $0 }?.waitForStreams(
      matching: { UpgradeTreatment($0) == .finishFirst }, timeout: UpgradeTreatment.wait)
  }

  /// Stops as `stop` does, but interrupts the transfers that the next binary can continue.
  package func stopForUpgrade() async throws {
    ListeningSockets.shared.widenBacklogs()
    try await stop {
      await $0.handOver(interrupting: { UpgradeTreatment($0) == .interrupt }, grace: UpgradeTreatment.grace)
    }
  }

  private func stop(draining drain: (RPCServer) async -> Void) async throws {
    health.stop()
    let hookTask = hookTask.withLock { $0.take() }
    replayTask.withLock { $0.take() }?.cancel()
    sweepTask.withLock { $0.take() }?.cancel()
    hookTask?.cancel()
    await hookTask?.value
    await supervisor.leaveGroup()
    let replica = replica
    if let server = listening.withLock({ $0 }) { await drain(server) }
    await monitoring.stop()
    sharingTask.withLock { $0.take() }?.cancel()
    tokens?.stop()
    await reports.stop()
    await migrations.stop()
    let (pool, background) = (pool, background)
    let stopped: Result<Void, any Error>
    do {
      stopped = .success(
        try await NIOThreadPool.singleton.runIfActive {
          pool.stop()
          background.stop()
          self.snapshots.stop()
          try replica?.stop()
        })
    } catch {
      stopped = .failure(error)
    }
    await traces?.close()
    try stopped.get()
    if hookTask != nil { try await configuration.hooks.stopped() }
  }

  /// - Parameter replica: `nil` while its group forms.
  private func router(for replica: Replica?) -> RPCRouter {
    let membership = supervisor.membership
    var router = replica.map { services(on: $0) } ?? RPCRouter()
    if let membership { router.merge(membership.router) }
    if let replica, membership == nil {
      router.merge(LoneServer(replica, logger: logger) { [weak self] in self?.supervisor.fail($0) }.router)
    }
    if let replica, membership != nil {
      router.merge(CopyService(replica: replica, pool: pool).router)
      let patches = PeerPatchService(replica: replica, pool: pool)
      patches.fetch(through: forwarding)
      router.merge(patches.router)
    }
    if replica == nil {
      health.follow(nil, services: [])
      monitoring.follow(nil)
      sharingTask.withLock { $0.take() }?.cancel()
      router.merge(health.router)
      router.otherwise = {
        GRPCStatus(.unavailable, membership?.peers.waiting ?? "this server opens: try again")
      }
    }
    if let replica {
      router.addresses = AddressPublisher.source(
        for: replica, membership?.fence, hasTLS: tls != nil, pool: pool)
    }
    return bulk.wrap(router)
  }

  private func services(on replica: Replica) -> RPCRouter {
    let counters = supervisor.counters
    let registry = SyncRegistry(limit: limits.transfers, counters: counters)
    sessions.withLock { $0 = registry }
    sweepTask.withLock { exchange(&$0, with: AbandonedPushes.sweep(on: replica, registry)) }?.cancel()
    let zones = supervisor.membership?.zones
    let followerReads = zones.map { FollowerReadGate(replica: replica, zones: $0, counters: counters) }
    let group = GroupService(
      replica: replica, pool: pool, counters: counters, sessions: registry,
      replication: supervisor.membership?.network.replication, snapshots: snapshots,
      followerReads: followerReads,
      version: configuration.version, sources: statusSources, lagClock: LagClock(replica),
      dropStuck: { [supervisor] in try await supervisor.drop($0, from: replica) },
      address: { [weak self] in self?.address.description ?? "" })
    monitoring.follow(group)
    let migrationHost = migrations.host(for: replica, pool: pool, sessions: registry, zones: zones)
    let keyValue = KeyValueService(
      replica: replica, pool: pool, counters: counters, governor: governor, forwarding: forwarding,
      followerReads: followerReads, migrations: MigrationRouter(migrationHost), snapshots: snapshots)
    var router = keyValue.router
    router.merge(
      WatchService(keyValue: keyValue, background: background, tuning: tuning).router
    )
    router.merge(FileService(keyValue: keyValue).router)
    router.merge(BackupService(records: backups.repositories).router)
    router.merge(TokenService(replica: replica, keeper: tokens, pool: pool).router)
    router.merge(group.router)
    router.merge(ZoneService(replica: replica, zones: zones).router)
    let survey = RolloutSurvey(
      replica: replica, store: reports, reads: keyValue.reads, pool: pool, dialer: dialer,
      election: configuration.replica.timers.election)
    let batches = BatchCoordinator(survey: survey, pool: pool, logger: logger)
    router.merge(
      VersionService(
        replica: replica, reads: keyValue.reads, snapshots: snapshots, pool: pool,
        onRolloutChange: batches.wake
      )
      .router)
    monitoring.follow(rollouts: survey, logger: logger)
    sharingTask.withLock { task in
      task?.cancel()
      task = ReportSharer(replica: replica, store: reports, dialer: dialer).start(beside: batches)
    }
    router.merge(RolloutService(survey: survey).router)
    router.merge(ScrubService(replica: replica, pool: pool).router)
    router.merge(
      MemberService(keys: tokens?.keys, pool: pool) { [weak self] in
        guard let self else { throw ServerStream.shuttingDown }
        return try await supervisor.member(for: $0, at: address)
      }.router)
    router.merge(
      SyncService(
        replica: replica, pool: pool, background: background, counters: counters, registry: registry,
        tuning: tuning, traces: traces, governor: governor, clientGovernor: bulk.clients,
        snapshots: snapshots,
        reads: keyValue.reads
      ).router)
    let snapshotService = SnapshotService(replica: replica, keeper: snapshots, pool: pool)
    router.merge(snapshotService.router)
    router.merge(
      ViewService(replica: replica, reads: keyValue.reads, catalog: snapshots.catalog, pool: pool).router)
    router.merge(MigrationService(host: migrationHost, snapshots: snapshotService).router)
    router.merge(
      ExportService(
        replica: replica, reads: keyValue.reads, keeper: snapshots, pool: pool, background: background,
        backups: backups, filter: configuration.hooks.saving
      ).router)
    router.merge(
      MirrorService(
        replica: replica, reads: keyValue.reads, pool: pool, registry: registry, tuning: tuning,
        governor: bulk.clients, snapshots: snapshotService, logger: logger
      ).router)
    router.merge(TuningService(tuning: tuning, pool: pool, node: replica.raft.id).router)
    router = RelayInterceptor(replica: replica, forwarding: forwarding, snapshots: snapshots.catalog).wrap(
      router)
    router = router.guarded(for: replica, fence: supervisor.membership?.fence)
    health.follow(replica, fence: supervisor.membership?.fence, services: router.services)
    router.merge(health.router)
    router.merge(ReflectionService(methods: router.paths).router)
    return router
  }
}
