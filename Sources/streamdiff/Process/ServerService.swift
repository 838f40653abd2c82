import ArgumentParser
import Glibc
import Logging
import NIOCore
import ServiceLifecycle
import StreamDiffCore
import StreamDiffReplica
import StreamDiffService
import StreamDiffTransport
import UnixSignals

/// Runs a server from start to graceful shutdown or upgrade.
struct ServerService: Service {
  let configuration: ServerConfiguration
  /// `nil` unless the data directory is that of a setup.
  let setup: ServerSetup?
  let hooks: HookOptions
  let upgrade: InPlaceUpgrade
  let logger: Logger

  func run() async throws {
    let address = ServerAddress(host: configuration.host, port: configuration.port)
    // Installed before `ready` is printed: these signals must not end the process.
    let hangups = await UnixSignalsSequence(trapping: .sighup)
    let upgrades = await UnixSignalsSequence(trapping: .sigusr2)
    defer { withExtendedLifetime(upgrades) {} }
    Allocator.reuseLargeBlocks()
    let server: StreamDiffServer
    do {
      server = try await start()
    } catch is CancellationError {
      return
    } catch let error as IOError {
      let reason = String(cString: strerror(error.errnoCode))
      throw ClientFailure(.failed, "cannot listen on \(address): \(reason)")
    } catch let refusal as GroupStart.Refusal where refusal.code == .peers {
      Output.complain(refusal.description)
      throw ExitCode.validationFailure
    } catch {
      let failure = ClientFailure(error)
      throw failure.kind == .verification ? damaged(failure.detail) : failure
    }

    let (endings, input) = AsyncStream<Result<Executable, any Error>>.makeStream(
      bufferingPolicy: .bufferingOldest(1))
    server.whenFailed { input.yield(.failure($0)) }
    let keeper = Task { await Allocator.freeIdle() }
    defer { keeper.cancel() }
    let recorder = Task { try await setup?.recordMembership(of: server, logger: logger) }
    defer { recorder.cancel() }
    let reloader = Task {
      for await _ in hangups {
        await server.reloadTLS()
        await server.reloadTunables()
      }
    }
    defer { reloader.cancel() }
    let upgrader = Task {
      if let binary = await nextBinary(on: upgrades, for: server) { input.yield(.success(binary)) }
    }
    // Ends at the shutdown signal, at an upgrade, or when the replica fails.
    let ending = await endings.cancelOnGracefulShutdown().first { _ in true }
    upgrader.cancel()
    await upgrader.value
    var failure: (any Error)?
    switch ending {
    case .success(let binary): return try await replace(server, by: binary)
    case .failure(let reason): failure = reason
    case nil: break
    }
    ServiceManager.notify(.stopping, status: "draining")
    ListeningSockets.shared.release()
    do {
      try await server.stop()
    } catch  where failure != nil {
      // The replica's own failure is reported below.
    }
    guard let failure = failure.map({ ClientFailure($0) }) else {
      return logger.notice("stopped cleanly: all accepted writes are on disk")
    }
    throw failure.kind == .verification ? damaged(failure.detail) : failure
  }

  /// Probes the binary at each signal, until one passes. Returns `nil` if the task is cancelled.
  private func nextBinary(on signals: UnixSignalsSequence, for server: StreamDiffServer) async -> Executable?
  {
    for await _ in signals {
      do {
        let (binary, version) = try await upgrade.probe()
        try await server.checkUpgrade()
        logger.notice("upgrading from \(StreamDiff.version) to \(version) at \(binary.path)")
        await server.prepareForUpgrade()
        guard !binary.hasChanged else {
          throw ClientFailure(.failed, "\(binary.path) changed after its probe")
        }
        return binary
      } catch {
        if Task.isCancelled { break }
        let message = "upgrade refused, still serving \(StreamDiff.version): \(ClientFailure(error).detail)"
        logger.error("\(message)")
        ServiceManager.notify(.ready, status: message)
      }
    }
    return nil
  }

  /// Returns only if the server is told to shut down meanwhile.
  private func replace(_ server: StreamDiffServer, by binary: Executable) async throws {
    ServiceManager.notify(.reloading, status: "upgrading")
    do { try await server.stopForUpgrade() } catch  where !Task.isShuttingDownGracefully {
      // The log has every acknowledged write, and the new binary may be the remedy.
      logger.warning("continuing the upgrade after an error: \(ClientFailure(error).detail)")
    }
    await Tracing.flush(timeout: .milliseconds(250))
    if !Task.isShuttingDownGracefully { try upgrade.execute(binary, logger: logger) }
  }

  private func reportReady(_ line: String) {
    ServiceManager.notify(.ready, status: "serving \(StreamDiff.version)")
    guard upgrade.isSuccessor else { return Output.print(line) }
    logger.notice("resumed serving as \(StreamDiff.version)")
    // The reader of the first line may be gone by now, which must not end the server.
    _ = write(STDOUT_FILENO, line + "\n", line.utf8.count + 1)
  }

  /// Prints `ready` after the start hook. A group member prints it before, since its hook waits for the other members.
  private func start() async throws -> StreamDiffServer {
    let listening = AsyncCondition<ServerAddress?>(nil)
    let started = AsyncCondition<StreamDiffServer?>(nil)
    let http = AsyncCondition("")
    @Sendable func announce(_ address: ServerAddress) {
      guard listening.withLock({ exchange(&$0, with: address) == nil }) else { return }
      logger.notice(
        "started streamdiff \(StreamDiff.version) on \(address) with the data directory \(printable(configuration.replica.directory.utf8))"
      )
      #if DEBUG
        logger.notice(
          "this build is not optimized, and is several times slower; `tools/build` makes one for real use")
      #endif
      logger.info("hashing batches with \(SHA256Method.describe())")
      reportReady("ready listen=\(address)\(http.withLock { $0 })")
    }
    var hooked = configuration
    hooked.onHTTPBound = { address in http.update { $0 = " http=\(address)" } }
    hooked.hooks = hooks.hooks(directory: configuration.replica.directory, started: started)
    hooked.hooks.onWaiting = announce
    let server = try await cancelWhenGracefulShutdown { [hooked] in
      if let tls = hooked.tls { try await CertificateWait.run(for: tls, logger: logger) }
      return try await StreamDiffServer.start(hooked, logger: logger)
    }
    announce(server.address)
    started.update { $0 = server }
    return server
  }

  /// A restart would not help: the exit code tells a supervisor, the message tells people what to do.
  private func damaged(_ detail: String) -> ClientFailure {
    ClientFailure(
      .verification,
      "\(detail); `streamdiff check --data-dir \(configuration.replica.directory)` lists all damage")
  }
}
