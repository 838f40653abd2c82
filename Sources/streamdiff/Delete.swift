import ArgumentParser
import StreamDiffCore
import StreamDiffService

struct Delete: KeyspaceCommand {
  static let configuration = CommandConfiguration(
    commandName: "delete",
    abstract: "Remove a key.",
    discussion: """
      Examples:
        streamdiff delete colour
        streamdiff delete lock --if-value alice

      Without --if-value, removing an absent key succeeds.

      \(Exit.table)
      The exit code is 5 if a condition does not hold.
      """)

  @OptionGroup var server: ServerOptions
  @OptionGroup var keyspace: KeyspaceOptions
  @Argument(help: "1 byte to 8 KiB.") var key: String
  @Option(help: ArgumentHelp("Remove the key only if it holds this value.", valueName: "value")) var ifValue:
    String?

  func run(on connection: Connection) async throws {
    do {
      let key = try keyBytes(key)
      let client = try await connection.connect()
      let (index, lacksKeyspace) = try await server.requiringValue(of: key, in: keyspace.name) {
        guard let ifValue else { return try await client.deletion(of: key, in: keyspace.name) }
        return (
          index: try await client.delete(key, ifValue: Array(ifValue.utf8), in: keyspace.name),
          lacksKeyspace: false
        )
      }
      await client.close()
      if lacksKeyspace { Output.complain("warning: there is no keyspace \(keyspace.name)") }
      if server.json { Output.print(JSON.applied(at: index).text) }
    } catch {
      throw Exit.because(of: error, on: connection, json: server.json)
    }
  }
}
