import ArgumentParser
import StreamDiffCore
import StreamDiffService

struct Compact: ClientCommand {
  static let configuration = CommandConfiguration(
    commandName: "compact",
    abstract: "Reclaim the disk space of deleted and overwritten entries now.",
    discussion: """
      Example:
        streamdiff compact --server 127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403

      Compacts each server in --server, one after another. Reads and writes continue meanwhile. Servers also compact by \
      themselves after large deletions. The first line of a server gives the size of its state, and the others say what its \
      data directory still holds.

      \(Exit.table)
      """)

  @OptionGroup var server: ServerOptions

  func run(on connection: Connection) async throws {
    var results: [JSON] = []
    var exit: ExitCode?
    for (address, connection) in connection.forEachServer() {
      do {
        let report = try await connection.withClient { client in
          try await client.checkResponds()
          return try await client.compact()
        }
        results.append(
          .object([
            ("address", .string(address)), ("node_id", .number(report.nodeID)),
            ("bytes_before", .number(report.bytesBefore)), ("bytes_after", .number(report.bytesAfter)),
            ("space", report.space.map(Self.json) ?? .null),
          ]))
        guard !server.json else { continue }
        Output.print(
          "member \(report.nodeID)   \(address): compacted from \(readable(bytes: report.bytesBefore)) to "
            + readable(bytes: report.bytesAfter))
        for line in report.space.map(Self.lines) ?? [] { Output.print("  \(line)") }
      } catch {
        let failure = ClientFailure(error)
        Output.complain("\(address): \(failure.detail)\(Exit.advice(for: failure, on: connection))")
        results.append(.object([("address", .string(address)), ("failure", .string(failure.detail))]))
        exit = exit ?? Exit.code(of: failure)
      }
    }
    if server.json { Output.print(JSON.object([("replicas", .array(results))]).text) }
    if let exit { throw exit }
  }

  private static func json(_ space: DirectorySpace) -> JSON {
    let sizes = [("directory", space.total)] + space.parts + [("held_by_readers", space.heldByReaders)]
    return .object(sizes.map { ("\($0.0)_bytes", .number($0.1)) })
  }

  /// Leaves out the parts below 1 MiB.
  private static func lines(_ space: DirectorySpace) -> [String] {
    let parts: [(bytes: UInt64, text: String)] = [
      (space.content, "content"),
      (space.history, "history of retained versions; `streamdiff version keep` limits it"),
      (
        space.heldByReaders,
        "garbage that open transfers still read; `streamdiff status --sessions` lists them"
      ),
      (
        space.garbage - min(space.garbage, space.heldByReaders),
        "garbage that is scattered, or in use by readers"
      ),
      (space.log, "log; --watch-history and --log-keep limit it"),
      (space.snapshots, "snapshots; `streamdiff snapshot list` shows them"),
      (space.other, "other files, such as cached patches and the database's metadata"),
    ]
    return ["the data directory holds \(readable(bytes: space.total))"]
      + parts.filter { $0.bytes >= 1 << 20 }.map { "  \(readable(bytes: $0.bytes)) of \($0.text)" }
  }
}
