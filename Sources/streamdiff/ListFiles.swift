import ArgumentParser
import StreamDiffCore
import StreamDiffService

struct ListFiles: NamedCommand {
  static let configuration = CommandConfiguration(
    commandName: "ls",
    abstract: "List files with their modes and sizes, or the keyspaces.",
    discussion: """
      Examples:
        streamdiff ls --in site
        streamdiff ls --in site:canary
        streamdiff ls css --keyspace site --recursive --at v12
        streamdiff ls --keyspaces

      Prints the mode, the size in bytes and the path, all from one consistent view. An archive also has owners and \
      modification times. Directories end in "/", and bytes that are not printable appear as \\xNN.

      \(Exit.table)
      The exit code is 1 if the path does not exist.
      """)

  @OptionGroup var server: ServerOptions
  @OptionGroup var keyspace: KeyspaceOptions
  @OptionGroup var named: NameOption
  @OptionGroup var reading: ConsistencyOptions
  @OptionGroup var snapshot: SnapshotReadOptions
  @OptionGroup(title: "Backup") var stored: BackupReadOptions
  @Argument(help: "A directory or a file; the top directory by default.") var path: String?
  @Flag(name: [.customShort("R"), .long], help: "Also list what the subdirectories hold.") var recursive =
    false
  @Flag(help: "List the keyspaces instead of files.") var keyspaces = false

  var selection: ChannelSelection? { named.target }

  var readsBackup: Bool { stored.backup != nil }

  func validate() throws {
    try stored.validate(snapshot, with: selection)
    if keyspaces, selection != nil { throw ValidationError("--keyspaces lists all keyspaces: omit --in") }
    if keyspaces, readsBackup {
      throw ValidationError("`repo log` and `snapshot verify` list the keyspaces of a backup")
    }
    guard keyspaces, path != nil || recursive || snapshot.at != nil else { return }
    throw ValidationError("--keyspaces lists the present keyspaces: omit the path, --recursive and --at")
  }

  func run(on connection: Connection) async throws {
    do {
      let listed = PathText.bytes(path ?? "")
      if let backup = try stored.read(at: snapshot, of: selection) {
        let version = try await backup.entries(of: keyspace.name, observer: server.observer)
        return try await printFiles { try await version.list(listed, isRecursive: recursive, $0) }
      }
      if keyspaces {
        return try await connection.connect(reading.consistency).closing { try await listKeyspaces($0) }
      }
      let view = snapshot.completed(by: selection)
      try await view.withClient(connection, of: keyspace.name, reading.consistency) { client in
        do {
          try await printFiles {
            try await client.list(listed, isRecursive: recursive, in: keyspace.name, $0)
          }
        } catch let failure as ClientFailure {
          throw await hinted(failure, client)
        }
      }
    } catch {
      throw exit(after: error, on: connection)
    }
  }

  /// Mentions --keyspace if the path that could not be listed is the name of another keyspace.
  private func hinted(_ failure: ClientFailure, _ client: StreamDiffClient) async -> ClientFailure {
    guard failure.kind == .failed || failure.kind == .refused, let path, let name = KeyspaceName(path),
      name != keyspace.name, let listed = try? await client.keyspaces(),
      listed.contains(where: { $0.name == path })
    else { return failure }
    return ClientFailure(
      failure.kind, "\(failure.detail); to list the keyspace \(name), use --keyspace \(name)")
  }

  private func printFiles(of list: (([FileInfo], FileView) -> Void) async throws -> Void) async throws {
    var shown: FileView?
    var count = 0
    try await list { files, view in
      var text = server.json && shown == nil ? "{\"files\":[" : ""
      for file in files {
        text += server.json ? (count == 0 ? "" : ",") + file.json.text : file.line + "\n"
        count += 1
      }
      shown = view
      Output.write(Array(text.utf8))
    }
    guard let shown else { return }
    if server.json {
      let summary = JSON.object([
        ("count", .number(count)), ("index", .number(shown.index.rawValue)),
        ("version", .optional(shown.version)),
        ("unfinished_push", .bool(shown.pushState.isUnfinished)),
      ])
      Output.print("]," + summary.text.dropFirst())
    }
    if shown.pushState.isUnfinished {
      Output.complain(
        "warning: \(keyspace.name) has an unfinished push, so its files may be from two versions")
    }
  }

  private func listKeyspaces(_ client: StreamDiffClient) async throws {
    let listed = try await client.keyspaces()
    guard !server.json else {
      return Output.print(JSON.object([("keyspaces", .array(listed.map(\.listedJSON)))]).text)
    }
    for line in TextTable.lines(listed.map(\.columns), right: [2], hasHeadings: false) { Output.print(line) }
  }
}

extension ServerStatus.Keyspace {
  fileprivate var columns: [String] {
    let note = damage != nil ? ["(damaged)"] : hasUnfinishedPush ? ["(unfinished push)"] : []
    return [printable(name.utf8), kind?.name ?? "new", damage == nil ? readable(bytes: bytes) : "-"] + note
  }

  fileprivate var listedJSON: JSON {
    .object([
      ("name", .string(name)), ("kind", .optional(kind?.name)),
      ("bytes", damage == nil ? .number(bytes) : .null), ("unfinished_push", .bool(hasUnfinishedPush)),
    ])
  }
}
