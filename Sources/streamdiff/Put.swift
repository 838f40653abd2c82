import ArgumentParser
import Glibc
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

struct Put: KeyspaceCommand {
  static let configuration = CommandConfiguration(
    commandName: "put",
    abstract: "Write the value of a key.",
    discussion: """
      Examples:
        streamdiff put colour blue
        streamdiff put picture - < picture.png
        streamdiff put lock alice --if-absent
        streamdiff put colour green --if-value blue
        streamdiff put session/42 alice --ttl 30m

      Returns when the value is on disk and visible. If the connection breaks, the write is sent again and \
      applied once. Without a response for 30 seconds its outcome is unknown, and the exit code is 4.

      \(Exit.table)
      The exit code is 5 if a condition does not hold.
      """)

  @OptionGroup var server: ServerOptions
  @OptionGroup var keyspace: KeyspaceOptions
  @Argument(help: "1 byte to 8 KiB.") var key: String
  @Argument(help: "At most 1 MiB; - reads it from stdin.") var value = "-"
  @Flag(help: "Write only if the key does not exist.") var ifAbsent = false
  @Option(help: ArgumentHelp("Write only if the key holds this value.", valueName: "value")) var ifValue:
    String?
  @Option(
    help: ArgumentHelp(
      "Delete the key after this time, such as 90s, 30m or 7d. Without it the key has no deadline.",
      valueName: "time"),
    transform: { try TimeToLive(argument: $0, otherwise: "omit --ttl for a key that never expires") })
  var ttl: TimeToLive?

  func validate() throws {
    if ifAbsent, ifValue != nil { throw ValidationError("give --if-absent or --if-value, not both") }
  }

  func run(on connection: Connection) async throws {
    do {
      let key = try keyBytes(key)
      let bytes = value == "-" ? try Self.standardInput() : Array(value.utf8)
      guard bytes.count <= Limits.valueBytes else {
        throw ClientFailure(.refused, "the value is larger than \(Limits.valueBytes) bytes")
      }
      let client = try await connection.connect()
      let result = try await write(key, bytes, with: client)
      await client.close()
      if server.json { Output.print(result.text) }
    } catch {
      throw Exit.because(of: error, on: connection, json: server.json)
    }
  }

  private func write(_ key: [UInt8], _ bytes: [UInt8], with client: StreamDiffClient)
    async throws(ClientFailure) -> JSON
  {
    guard ifAbsent || ifValue != nil else {
      guard let ttl else { return .applied(at: try await client.put(key, bytes, in: keyspace.name)) }
      let change = try await client.put(key, bytes, ttl: ttl.duration, in: keyspace.name)
      return .applied(at: change.index, deadline: change.deadline)
    }
    // Even a put that fails its condition would create the keyspace.
    if ifValue != nil, try await client.newest.get(key, in: keyspace.name).kind == nil {
      throw server.conflict(keyspace.worded("there is no keyspace \(keyspace.name)"))
    }
    do {
      let current = ifValue.map { Array($0.utf8) }
      guard let ttl else {
        return .applied(at: try await client.put(key, bytes, replacing: current, in: keyspace.name))
      }
      let change = try await client.put(key, bytes, replacing: current, ttl: ttl.duration, in: keyspace.name)
      return .applied(at: change.index, deadline: change.deadline)
    } catch {
      guard error.reason == .conflict else { throw error }
      let problem = ifAbsent ? "already exists" : "is absent or holds another value"
      throw server.conflict("\(printable(key)) \(problem) in \(keyspace.name)")
    }
  }

  /// Reads at least one byte more than the limit if there is one, so that the caller sees a value that is too large.
  private static func standardInput() throws(ClientFailure) -> [UInt8] {
    guard let bytes = readToEnd(STDIN_FILENO, limit: Limits.valueBytes) else {
      throw ClientFailure(.failed, "stdin: \(String(cString: strerror(errno)))")
    }
    return bytes
  }
}

extension ServerOptions {
  /// Prints the outcome of a write whose condition does not hold for `--json`, and returns the failure.
  func conflict(_ problem: String) -> ClientFailure {
    if json { Output.print(JSON.object([("outcome", "conflict")]).text) }
    return ClientFailure(.refused, "\(problem), so nothing was written", reason: .conflict)
  }

  /// Runs a write with `--if-value`.
  func requiringValue<Result>(
    of key: [UInt8], in keyspace: KeyspaceName, _ write: () async throws -> Result
  ) async throws -> Result {
    do { return try await write() } catch let failure as ClientFailure where failure.reason == .conflict {
      throw conflict("\(printable(key)) is absent or holds another value in \(keyspace)")
    }
  }
}
