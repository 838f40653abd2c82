import ArgumentParser
import StreamDiffCore
import StreamDiffService

struct Scan: AsyncParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "List entries in key order, from one consistent view.",
    discussion: """
      Prints one line per entry, in the format that `push` reads: {"key":…,"value":…}, or key_base64 and \
      value_base64 for bytes that are not UTF-8. In a directory keyspace it prints paths; directories end in "/".

      Examples:
        streamdiff scan user/
        streamdiff scan > all.ndjson
        streamdiff scan css/ --keyspace site

      \(Exit.table)
      """)

  @OptionGroup var server: ServerOptions
  @OptionGroup var keyspace: KeyspaceOptions
  @OptionGroup var reading: ConsistencyOptions
  @OptionGroup var snapshot: SnapshotReadOptions
  @Argument(help: "Only keys that begin with this.") var prefix = ""

  func run() async throws {
    do {
      let prefix = try keyBytes(prefix)
      try await snapshot.withClient(server, of: keyspace.name, reading.consistency) { client in
        let kind = try await client.get(prefix.isEmpty ? [0] : prefix, in: keyspace.name).kind
        var lines = Lines(isJSON: server.json, isDirectory: kind == .directory)
        try await client.scan(prefix: prefix, keysOnly: kind == .directory, in: keyspace.name) {
          lines.add($0)
        }
        lines.finish()
      }
    } catch {
      throw Exit.because(of: error)
    }
  }

  /// Prints entries page by page, as lines or as the items of one JSON array.
  private struct Lines {
    let isJSON: Bool
    let isDirectory: Bool
    private var index: LogIndex = .zero
    private var history: HistoryID?
    private var version: UInt64?
    private var count = 0

    init(isJSON: Bool, isDirectory: Bool) {
      (self.isJSON, self.isDirectory) = (isJSON, isDirectory)
      if isJSON { Output.write(Array("{\"entries\":[".utf8)) }
    }

    mutating func add(_ page: StreamDiffClient.Page) {
      var text: [UInt8] = []
      for (key, value) in page.entries {
        if isDirectory {
          guard let path = DirectoryListing.path(ofRecord: key) else { continue }
          begin(&text)
          text += isJSON ? JSONText.object("path", path) : Array(PathText.listed(path).utf8)
        } else {
          begin(&text)
          text += JSONText.entry(key: key, value: value)
        }
        if !isJSON { text.append(0x0a) }
      }
      index = page.index
      history = page.history
      version = page.version
      Output.write(text)
    }

    private mutating func begin(_ text: inout [UInt8]) {
      if isJSON, count > 0 { text.append(UInt8(ascii: ",")) }
      count += 1
    }

    func finish() {
      guard isJSON else { return }
      let origin = history.map { ",\"group_id\":\"\($0.group)\",\"history\":\"\($0)\"" } ?? ""
      let version = version.map { ",\"version\":\($0)" } ?? ""
      Output.write(Array("],\"count\":\(count),\"index\":\(index.rawValue)\(origin)\(version)}\n".utf8))
    }
  }
}
