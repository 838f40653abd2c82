import ArgumentParser
import StreamDiffCore
import StreamDiffService

struct Compact: AsyncParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "compact",
    abstract: "Reclaim the disk space of deleted and overwritten entries now.",
    discussion: """
      Example:
        streamdiff compact --server 127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403

      Compacts each replica in --server, one after another. Reads and writes continue meanwhile. Replicas also compact by \
      themselves after large deletions. The sizes exclude the log, which keeps recent writes within --watch-history and --log-keep.

      \(Exit.table)
      """)

  @OptionGroup var server: ServerOptions

  func run() async throws {
    var results: [JSON] = []
    var exit: ExitCode?
    for (address, options) in try server.forEachServer() {
      do {
        let report = try await options.withClient { client in
          try await client.checkResponds()
          return try await client.compact()
        }
        results.append(
          .object([
            ("address", .string(address)), ("node_id", .number(report.nodeID)),
            ("bytes_before", .number(report.bytesBefore)), ("bytes_after", .number(report.bytesAfter)),
          ]))
        guard !server.json else { continue }
        Output.print(
          "node \(report.nodeID)   \(address): compacted from \(readable(bytes: report.bytesBefore)) to "
            + readable(bytes: report.bytesAfter))
      } catch {
        let failure = ClientFailure(error)
        Output.complain("\(address): \(failure.detail)")
        results.append(.object([("address", .string(address)), ("failure", .string(failure.detail))]))
        exit = exit ?? Exit.code(of: failure)
      }
    }
    if server.json { Output.print(JSON.object([("replicas", .array(results))]).text) }
    if let exit { throw exit }
  }
}
