import ArgumentParser
import StreamDiffCore
import StreamDiffService

struct TransferLeader: ClientCommand {
  static let configuration = CommandConfiguration(
    commandName: "transfer-leader",
    abstract: "Make another member the leader of its group.",
    discussion: """
      Example:
        streamdiff transfer-leader 2

      Nothing is lost, and writes wait for some milliseconds. If the new leader does not take over within a second, the \
      old one goes on. A leader that is stopped hands over by itself.

      \(Exit.table)
      """)

  @OptionGroup var server: ServerOptions
  @Argument(help: "The number of a voter, as `status` lists them.") var node: UInt64

  func validate() throws {
    if node == 0 { throw ValidationError("member 0: numbers begin at 1") }
  }

  func run(on connection: Connection) async throws {
    do {
      let client = try await connection.connect()
      let times = try await client.timeTransfer(to: NodeID(node))
      await client.close()
      if server.json {
        Output.print(JSON.object([("leader", .number(node)), ("times", times?.json ?? .null)]).text)
      } else if let times {
        Output.print("transferred to member \(node): \(times)")
      }
    } catch {
      throw Exit.because(of: error, on: connection, json: server.json)
    }
  }
}
