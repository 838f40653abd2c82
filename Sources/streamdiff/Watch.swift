import ArgumentParser
import StreamDiffCore
import StreamDiffService

struct Watch: KeyspaceCommand {
  static let configuration = CommandConfiguration(
    commandName: "watch",
    abstract: "Print changes as they happen, as NDJSON.",
    discussion: """
      Examples:
        streamdiff watch user/
        streamdiff watch --keyspace site --after 1042 --progress

      Prints {"index":…,"key":…,"value":…} for a put and {"index":…,"key":…,"deleted":true} for a delete, with \
      key_base64 and value_base64 for bytes that are not UTF-8. In a directory keyspace it prints "path" and no value.

      The watch reconnects by itself and never skips a change. After --after, a reconnect or slow reading, it prints each \
      changed key once with its latest value and "collapsed":true. It exits with 1 if the keyspace is dropped, or if the \
      servers no longer have the changes or have another history: then run `scan --json`, and watch after its index and history.

      In a keyspace with the channel stable, it prints what each release or rollback changes there.

      Several lines can have the same index. To resume later, save the index and the history of a --progress line.

      \(Exit.table)
      """)

  @OptionGroup var server: ServerOptions
  @OptionGroup var keyspace: KeyspaceOptions
  @Option(
    help: ArgumentHelp("Report the changes after this log index. Default: from now on.", valueName: "index"))
  var after: UInt64?
  @Option(
    help: ArgumentHelp(
      "The history that --after belongs to, from `scan --json` or a --progress line, or only a group id. "
        + "A server that was restored or rolled back then refuses the index.", valueName: "id"),
    transform: { text in
      guard let history = HistoryID(text) else {
        throw ValidationError("it takes GROUP-EPOCH or GROUP, each with 32 hexadecimal digits")
      }
      return history
    })
  var history: HistoryID?
  @Flag(
    help:
      "Also print {\"index\":…,\"progress\":true,\"history\":…} at the start, after changes and every second."
  )
  var progress = false
  @Option(
    help: ArgumentHelp(
      "Watch this channel instead of stable, or @newest for every version.", valueName: "channel"))
  var at: String?
  @Flag(help: "Leave out the values.") var keysOnly = false
  @Argument(help: "Only keys that begin with this.") var prefix = ""

  func validate() throws {
    guard history == nil || after != nil else { throw ValidationError("--history needs --after") }
    if let at, at != VersionChoice.newestName, VersionTag(at) == nil {
      throw ValidationError("--at takes a channel, or \(VersionChoice.newestName)")
    }
  }

  func run(on connection: Connection) async throws {
    do {
      let prefix = try keyBytes(prefix)
      try await connection.connect(.local).closing { client in
        var kind = try await client.newest.get([0], in: keyspace.name).kind
        try await client.watch(
          VersionChoice(at) ?? .unnamed, prefix: prefix, in: keyspace.name, after: after.map { LogIndex($0) },
          history: history,
          keysOnly: keysOnly || kind == .directory, warn: Output.complain
        ) { update in
          kind = update.kind ?? kind
          Output.write(lines(of: update, isDirectory: kind == .directory))
        }
      }
    } catch {
      throw Exit.because(of: error, on: connection)
    }
  }

  private func lines(of update: WatchUpdate, isDirectory: Bool) -> [UInt8] {
    var text: [UInt8] = []
    for event in update.events {
      guard let name = isDirectory ? DirectoryListing.path(ofRecord: event.key) : event.key else { continue }
      text += "{\"index\":\(event.index.rawValue),".utf8
      text += JSONText.member(isDirectory ? "path" : "key", name)
      if let value = event.value, !isDirectory, !keysOnly {
        text += ",".utf8
        text += JSONText.member("value", value)
      }
      if event.value == nil { text += ",\"deleted\":true".utf8 }
      if update.isCollapsed { text += ",\"collapsed\":true".utf8 }
      text += "}\n".utf8
    }
    if progress, !update.hasMore {
      let origin = update.history.map { ",\"history\":\"\($0)\"" } ?? ""
      text += "{\"index\":\(update.index.rawValue),\"progress\":true\(origin)}\n".utf8
    }
    return text
  }
}
