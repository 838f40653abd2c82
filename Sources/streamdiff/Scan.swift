import ArgumentParser
import StreamDiffCore
import StreamDiffService

struct Scan: NamedCommand {
  static let configuration = CommandConfiguration(
    commandName: "scan",
    abstract: "List entries in key order, from one consistent view.",
    discussion: """
      Examples:
        streamdiff scan user/
        streamdiff scan > all.ndjson
        streamdiff scan user/ --keys-only --limit 10
        streamdiff scan css/ --in site

      Prints one line per entry, in the format that `push` reads: {"key":…,"value":…}, or key_base64 and \
      value_base64 for bytes that are not UTF-8. In a directory keyspace it prints paths; directories end in "/".

      \(Exit.table)
      """)

  @OptionGroup var server: ServerOptions
  @OptionGroup var keyspace: KeyspaceOptions
  @OptionGroup var named: NameOption
  @OptionGroup var reading: ConsistencyOptions
  @OptionGroup var snapshot: SnapshotReadOptions
  @Argument(help: "Only keys that begin with this.") var prefix = ""
  @Flag(help: "Print keys without their values.") var keysOnly = false
  @Flag(help: "Add the deadline to the line of each key that has one; --json always does.")
  var deadlines = false
  @Option(help: ArgumentHelp("Stop after this many entries or paths.", valueName: "count")) var limit: Int?

  var selection: ChannelSelection? { named.target }

  func validate() throws {
    try snapshot.validate(with: selection)
    if let limit, limit < 1 { throw ValidationError("--limit must be at least 1") }
  }

  func run(on connection: Connection) async throws {
    do {
      let prefix = try keyBytes(prefix)
      try await snapshot.completed(by: selection).withClient(
        connection, of: keyspace.name, reading.consistency, expectsVersions: selection != nil
      ) { client in
        let kind = try await client.get(prefix.isEmpty ? [0] : prefix, in: keyspace.name).kind
        let isDirectory = kind == .directory
        var lines = Lines(
          isJSON: server.json, isDirectory: isDirectory, keysOnly: keysOnly,
          showsDeadlines: deadlines || server.json, limit: limit ?? .max)
        var exists = false
        // The server would count the pieces of files too.
        try await client.scan(
          prefix: prefix, keysOnly: keysOnly || isDirectory, limit: isDirectory ? nil : limit,
          in: keyspace.name
        ) { page in
          exists = page.kind != nil
          lines.add(page)
          return !lines.isFull
        }
        // A cache takes the index for its watch from the JSON, also before the first write.
        let mayBeMissing =
          server.json || keyspace.name == .default || keyspace.name.description.hasPrefix("_streamdiff.")
        guard exists || mayBeMissing else { throw ClientFailure(missing: keyspace.name) }
        lines.finish()
        if !exists { Output.complain(keyspace.worded("warning: there is no keyspace \(keyspace.name)")) }
      }
    } catch {
      throw exit(after: error, on: connection)
    }
  }

  /// Prints entries page by page, as lines or as the items of one JSON array.
  private struct Lines {
    let isJSON: Bool
    let isDirectory: Bool
    let keysOnly: Bool
    let showsDeadlines: Bool
    let limit: Int
    private var index: LogIndex = .zero
    private var history: HistoryID?
    private var version: UInt64?
    private var count = 0
    /// Entries that were printed without their deadline.
    private var omittedDeadlines = 0

    var isFull: Bool { count == limit }

    init(isJSON: Bool, isDirectory: Bool, keysOnly: Bool, showsDeadlines: Bool, limit: Int) {
      (self.isJSON, self.isDirectory) = (isJSON, isDirectory)
      self.keysOnly = keysOnly
      self.showsDeadlines = showsDeadlines
      self.limit = limit
      if isJSON { Output.write(Array("{\"entries\":[".utf8)) }
    }

    mutating func add(_ page: StreamDiffClient.Page) {
      var text: [UInt8] = []
      for (key, value) in page.entries where !isFull {
        if isDirectory {
          guard let path = DirectoryListing.path(ofRecord: key) else { continue }
          begin(&text)
          text += isJSON ? JSONText.object("path", path) : Array(PathText.listed(path).utf8)
        } else {
          begin(&text)
          text += keysOnly ? JSONText.object("key", key) : JSONText.entry(key: key, value: value)
          if let deadline = page.deadlines[key] {
            if showsDeadlines {
              text.insert(contentsOf: deadline.jsonSuffix, at: text.count - 1)
            } else if !keysOnly {
              omittedDeadlines += 1
            }
          }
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
      if omittedDeadlines > 0 {
        Output.complain(
          "note: these lines omit the deadlines of \(omittedDeadlines) of the keys; --deadlines prints them")
      }
      guard isJSON else { return }
      let origin = history.map { ",\"group_id\":\"\($0.group)\",\"history\":\"\($0)\"" } ?? ""
      let version = version.map { ",\"version\":\($0)" } ?? ""
      Output.write(Array("],\"count\":\(count),\"index\":\(index.rawValue)\(origin)\(version)}\n".utf8))
    }
  }
}
