import ArgumentParser
import StreamDiffCore
import StreamDiffService

struct Delete: AsyncParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "delete",
    abstract: "Remove a key.",
    discussion: """
      Example:
        streamdiff delete colour

      Removing an absent key succeeds.

      \(Exit.table)
      """)

  @OptionGroup var server: ServerOptions
  @OptionGroup var keyspace: KeyspaceOptions
  @Argument(help: "1 byte to 8 KiB.") var key: String

  func run() async throws {
    do {
      let key = try keyBytes(key)
      let client = try await server.connect()
      let (index, lacksKeyspace) = try await client.deletion(of: key, in: keyspace.name)
      await client.close()
      if lacksKeyspace { Output.complain("warning: there is no keyspace \(keyspace.name)") }
      if server.json { Output.print(JSON.applied(at: index).text) }
    } catch {
      throw Exit.because(of: error, json: server.json)
    }
  }
}
