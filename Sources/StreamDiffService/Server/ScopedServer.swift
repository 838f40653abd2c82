public import Logging

extension StreamDiffServer {
  /// Starts a server, runs `body`, and stops the server, also if `body` throws or its task is cancelled.
  ///
  /// The server logs through swift-log, and raises the soft limit of open files to the hard limit. It handles neither
  /// SIGTERM nor SIGHUP. `streamdiff member add` grows it into a group. Linking this module also makes `kDisable` the
  /// default of RocksDB's `SetPerfLevel` in the whole process.
  /// - Throws: what `body` throws, or a `ClientFailure` if the server cannot start or its replica has failed.
  public nonisolated(nonsending) static func withServer<Value>(
    _ configuration: ServerConfiguration, logger: Logger = Logger(label: "streamdiff"),
    _ body: nonisolated(nonsending) (StreamDiffServer) async throws -> Value
  ) async throws -> Value {
    let server: StreamDiffServer
    do { server = try await start(configuration, logger: logger) } catch { throw ClientFailure(error) }
    let outcome: Result<Value, any Error>
    do { outcome = .success(try await body(server)) } catch { outcome = .failure(error) }
    // A new task does not inherit cancellation, which would skip the final flush and leave the directory locked.
    let stopped = await Task { try await server.stop() }.result
    let value = try outcome.get()
    try stopped.mapError { ClientFailure($0) }.get()
    return value
  }
}
