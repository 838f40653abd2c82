import Glibc
import Logging
import NIOCore
import StreamDiffCore
import StreamDiffReplica
import StreamDiffFiles
import StreamDiffTransport
import Synchronization

/// A server's status sources, the counters that outlive its replicas, its events and its HTTP port.
final class ServerMonitoring: Sendable {
  let sources = StatusSources()
  let counters: ReplicaCounters
  private let configuration: ServerConfiguration
  private let current = Mutex<KeyspaceCache?>(nil)
  private let rollouts: Mutex<RolloutCache?> = Mutex(nil)
  private let listening = Mutex<HTTPServer?>(nil)
  private let watching: Mutex<Task<Void, any Error>?> = Mutex(nil)
  /// Starts with the first replica, and outlives it.
  private let eventHook: Mutex<(hook: EventHook, task: Task<Void, any Error>)?> = Mutex(nil)

  init(_ configuration: ServerConfiguration) {
    self.configuration = configuration
    // Only /metrics shows histograms.
    counters = ReplicaCounters(latencies: configuration.http == nil ? nil : ReplicaLatencies())
  }

  var address: ServerAddress? {
    listening.withLock { $0 }.map { ServerAddress(host: $0.host, port: $0.port) }
  }

  /// The most descriptors that the HTTP port uses.
  var descriptors: Int { configuration.http == nil ? 0 : HTTPServer.connectionLimit + 1 }

  /// - Parameter group: the service of the open replica; `nil` while none is open.
  func follow(_ group: GroupService?) {
    current.withLock { $0 = group.map(KeyspaceCache.init) }
    rollouts.withLock { $0 = nil }
    watching.withLock { $0.take() }?.cancel()
  }

  /// Call this after `follow(_:)`, for the same replica.
  func follow(rollouts survey: RolloutSurvey, logger: Logger) {
    rollouts.withLock { $0 = RolloutCache(survey) }
    let hook = startEventHook(logger: logger)
    let watcher = FleetWatcher(survey: survey, logger: logger) { hook?.add($0) }
    watching.withLock { $0 = watcher.start() }
  }

  private func startEventHook(logger: Logger) -> EventHook? {
    guard configuration.hooks.onEvent != nil else { return nil }
    return eventHook.withLock { started in
      if let started { return started.hook }
      let hook = EventHook(configuration.hooks, logger: logger)
      sources.add { report, _ in hook.report(to: &report) }
      let alarms = AlarmWatcher(
        sources: sources, election: configuration.replica.timers.election,
        current: { self.current.withLock { $0 } }, deliver: { hook.add($0) })
      let task = Task {
        async let _ = alarms.run()
        try await hook.run()
      }
      started = (hook, task)
      return hook
    }
  }

  /// Opens the HTTP port, if one is configured.
  func listen(
    beside rpc: RPCServer, _ health: HealthMonitor, _ supervisor: ReplicaSupervisor, _ dialer: Dialer,
    logger: Logger
  ) async throws(ClientFailure) {
    guard let wanted = configuration.http, let access = configuration.httpAccess else { return }
    rpc.latencies.enable()
    let endpoints = HTTPEndpoints(
      access: access, sources: sources, version: configuration.version, isReady: { health.isReady },
      current: { self.current.withLock { $0 } }, rollouts: { self.rollouts.withLock { $0 } },
      waiting: { supervisor.membership?.peers.waiting })
    let server: HTTPServer
    do {
      server = try await HTTPServer(
        host: wanted.host, port: wanted.port, tls: dialer.tls, group: dialer.loops
      ) {
        await endpoints.respond(to: $0)
      }
    } catch {
      throw Self.failure(error, toListenOn: wanted)
    }
    listening.withLock { $0 = server }
    let bound = ServerAddress(host: server.host, port: server.port)
    logger.info("serving the status page and metrics at \(dialer.tls == nil ? "http" : "https")://\(bound)/")
    configuration.onHTTPBound?(bound)
  }

  /// Checks that `listen` could succeed now. Blocks.
  func checkAddress() throws(ClientFailure) {
    guard let wanted = configuration.http else { return }
    do {
      try ListeningSockets.shared.checkAvailable(name: "http", host: wanted.host, port: wanted.port)
    } catch {
      throw Self.failure(error, toListenOn: wanted)
    }
  }

  private static func failure(_ error: any Error, toListenOn address: ServerAddress) -> ClientFailure {
    let reason = (error as? IOError).map { String(cString: strerror($0.errnoCode)) } ?? "\(error)"
    return ClientFailure(.failed, "cannot listen on --http \(address): \(reason)")
  }

  /// Call this before the replica closes.
  func stop() async {
    await listening.withLock { $0.take() }?.close()
    follow(nil)
    let hookTask = eventHook.withLock { $0?.task }
    hookTask?.cancel()
    _ = await hookTask?.result
    sources.removeAll()
  }
}
