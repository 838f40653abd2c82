import ArgumentParser
import StreamDiffCore
import StreamDiffService

/// A command that gets its connection when it starts to run.
protocol ClientCommand: AsyncParsableCommand {
  var server: ServerOptions { get }

  func run(on connection: Connection) async throws
}

extension ClientCommand {
  mutating func run() async throws { try await run(on: Connection(server)) }
}

/// A client command with `--keyspace`, whose default may come from the remote.
protocol KeyspaceCommand: ClientCommand {
  var keyspace: KeyspaceOptions { get set }
}

extension KeyspaceCommand {
  mutating func run() async throws {
    let connection = try resolveConnection()
    try await run(on: connection)
  }

  mutating func resolveConnection() throws -> Connection {
    var connection = try Connection(server)
    keyspace.remoteDefault = connection.remote?.keyspace?.description
    connection.keyspace = keyspace
    return connection
  }
}
