import ArgumentParser
import StreamDiffCore
import StreamDiffService

struct Expire: KeyspaceCommand {
  static let configuration = CommandConfiguration(
    commandName: "expire",
    abstract: "Set or remove the deadline of a key.",
    discussion: """
      Examples:
        streamdiff expire session/42 30m
        streamdiff expire session/42 never
        streamdiff expire lock 30s --if-value alice

      The value stays as it is. The group deletes the key at its deadline, which `get --deadline` prints.

      \(Exit.table)
      The exit code is 1 if the key does not exist. With --if-value, it is 5 if the key is absent or holds another \
      value.
      """)

  @OptionGroup var server: ServerOptions
  @OptionGroup var keyspace: KeyspaceOptions
  @Argument(help: "1 byte to 8 KiB.") var key: String
  @Argument(help: "The time from now, such as 500ms, 90s, 30m, 12h or 7d; or never.") var ttl: String
  @Option(help: ArgumentHelp("Change the deadline only if the key holds this value.", valueName: "value"))
  var ifValue: String?

  func validate() throws { _ = try duration() }

  private func duration() throws -> Duration? {
    ttl == "never" ? nil : try TimeToLive(argument: ttl, otherwise: "`never` removes the deadline").duration
  }

  func run(on connection: Connection) async throws {
    do {
      let key = try keyBytes(key)
      let client = try await connection.connect()
      let ttl = try duration()
      let (change, lacksKeyspace) = try await server.requiringValue(of: key, in: keyspace.name) {
        guard let ifValue else { return try await client.expiry(of: key, after: ttl, in: keyspace.name) }
        let change = try await client.expire(key, after: ttl, ifValue: Array(ifValue.utf8), in: keyspace.name)
        return (change: change, lacksKeyspace: false)
      }
      let missing =
        lacksKeyspace ? await client.addingKeyspaceHint(to: ClientFailure(missing: keyspace.name)) : nil
      await client.close()
      guard let change else {
        if server.json { Output.print(JSON.object([("outcome", "absent")]).text) }
        if let missing { throw missing }
        Output.complain("\(printable(key)) is not in \(keyspace.name)")
        throw Exit.failed
      }
      if server.json { Output.print(JSON.applied(at: change.index, deadline: change.deadline).text) }
    } catch {
      throw Exit.because(of: error, on: connection, json: server.json)
    }
  }
}

extension TimeToLive {
  /// - Parameter alternative: how to get a key that does not expire.
  init(argument: String, otherwise alternative: String) throws(ValidationError) {
    guard let ttl = TimeSpan(argument).flatMap({ TimeToLive($0.duration) }) else {
      throw ValidationError(
        "\(Self.limits), as a whole number with a unit, such as 500ms, 90s, 30m, 12h or 7d; \(alternative)")
    }
    self = ttl
  }
}
