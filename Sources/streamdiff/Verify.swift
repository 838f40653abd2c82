import ArgumentParser
import Glibc
import StreamDiffCore
import StreamDiffService

struct Verify: NamedCommand {
  static let configuration = CommandConfiguration(
    commandName: "verify",
    abstract:
      "Compare a directory, a file of NDJSON, etcd or Redis with a keyspace, or members with each other or their own digests.",
    discussion: """
      Examples:
        streamdiff verify ./public site
        streamdiff verify /srv/site/current site:canary
        streamdiff verify users.ndjson --keyspace users --json
        streamdiff verify etcd://127.0.0.1:2379 --prefix /app/ --keyspace app
        streamdiff verify --group
        streamdiff verify --deep --server 10.0.0.1:7400,10.0.0.2:7400,10.0.0.3:7400

      Reads every byte of PATH and writes nothing on either side. Each line names one difference: `differs`, \
      `missing` (only the keyspace has it) or `extra` (only PATH has it). Pieces that an interrupted push left in the keyspace \
      do not count as differences. After `push --copy-links`, give that flag here too.

      With NAME, it compares PATH with the version of that channel, and finds its token as `publish` does. It skips \
      what `publish` leaves out of PATH, or the shared paths of a machine's DEST/current.

      With --group, each member computes the root of its whole state at the same log entry. The command lists each \
      root as `equal` to the majority's, `differs` or `unknown`. A member that differs stops serving and repairs \
      itself from the others.

      With --deep, each server in --server reads everything that it holds, as `serve` does by itself every \
      --scrub-period. The command prints the amount and the speed, and lists what is damaged. A member of a group then \
      repairs itself from the others.

      \(Exit.table)
      """)

  @OptionGroup var server: ServerOptions
  @OptionGroup var keyspace: KeyspaceOptions
  @OptionGroup var snapshot: SnapshotReadOptions
  @OptionGroup(title: "Backup") var stored: BackupReadOptions
  @OptionGroup var input: SourceFormatOptions
  @OptionGroup var exclusions: ExcludeOptions
  @Option(
    name: .customLong("path"), parsing: .singleValue,
    help: ArgumentHelp("Compare only this part of the keyspace and of PATH. Repeatable.", valueName: "subdir")
  )
  var paths: [String] = []
  @OptionGroup(title: "etcd and Redis") var store: StoreOptions
  @Argument(help: "A directory, a file of NDJSON, an export file, etcd://HOST:PORT or redis://HOST:PORT.")
  var path: LocationArgument?
  @Argument(help: ChannelReference.help, transform: ChannelSelection.parse) var selection: ChannelSelection?
  @Flag(help: "Compare the members of the group with each other.") var group = false
  @Flag(help: "Have each server read everything that it holds, and check it against its digests.") var deep =
    false

  /// PATH, if it is compared with a release.
  private var releasedPath: String? {
    guard selection != nil, case .path(let text)? = path?.local else { return nil }
    return text
  }

  var readsBackup: Bool { stored.backup != nil }

  func validate() throws {
    try store.validate(for: path, hasFormat: input.format != .automatic)
    try input.validateLinks(for: path)
    try stored.validate(snapshot, with: selection)
    if selection == nil { try server.reserveStandardInput() }
    if selection != nil, releasedPath == nil || input.key != nil {
      throw ValidationError(
        "NAME takes a directory or a file, as `publish` does; name other keyspaces with --keyspace")
    }
    guard snapshot.at == nil || path != nil else { throw ValidationError("--at needs PATH") }
    guard !readsBackup || path != nil else {
      throw ValidationError("--backup needs PATH; `repo verify` and `snapshot verify` check a backup itself")
    }
    guard !exclusions.isGiven && paths.isEmpty || path != nil else {
      throw ValidationError("--exclude, --exclude-from and --path need PATH")
    }
    guard [path != nil, group, deep].count(where: \.self) == 1 else {
      throw ValidationError("give either PATH, --group or --deep")
    }
  }

  func run(on connection: Connection) async throws {
    if let path {
      try await compare(path, on: connection)
    } else if deep {
      try await DeepVerification(servers: connection.forEachServer(), isJSON: server.json).run()
    } else {
      try await compareGroup(on: connection)
    }
  }

  private func compareGroup(on connection: Connection) async throws {
    do {
      let client = try await connection.connect()
      let roots = GroupRoots(found: try await client.verifyGroup())
      await client.close()
      Output.print(server.json ? roots.json.text : roots.lines.joined(separator: "\n"))
      if let failure = roots.failure { throw failure }
    } catch {
      throw Exit.because(of: error, on: connection)
    }
  }

  private func compare(_ path: LocationArgument, on connection: Connection) async throws {
    let exclusions = try exclusions.sent(selecting: paths)
    do {
      let location = try store.location(path, server)
      try await PatternCheck.run(exclusions, reviewing: self.exclusions.exclude, in: location)
      let list = { @Sendable (found: [VerifyResult.Difference]) in
        if !server.json {
          Output.write(found.flatMap { "\($0.kind.rawValue)  \(PathText.listed($0.key))\n".utf8 })
        }
      }
      let release = try releasedPath.map { path in
        try ReleaseExclusions(for: path, adding: exclusions) { Output.complain($0) }
      }
      let format: SourceFormat = releasedPath.map(PathText.isFile) == true ? .file : input.format
      func verify(with client: any PullClient) async throws -> VerifyResult {
        try await client.verify(
          location, against: keyspace.name, format: format, excluding: release?.stored ?? exclusions,
          locally: release?.local, copyingLinks: input.copyLinks, observer: server.observer, onFound: list)
      }
      let result: VerifyResult
      if let backup = try stored.read(at: snapshot, of: selection) {
        result = try await backup.open(keyspace.name, observer: server.observer).version.withClient(verify)
      } else {
        result = try await snapshot.completed(by: selection).withClient(connection, of: keyspace.name) {
          try await verify(with: $0)
        }
      }
      result.unsupported.complain()
      if server.json {
        let keys = result.differences.map {
          JSON.object(JSON.key($0.key) + [("how", .string($0.kind.rawValue))])
        }
        Output.print(
          JSON.object([
            ("equal", .bool(result.isEqual)), ("differences", .number(result.differenceCount)),
            ("keys", .array(keys)), ("root", .string(result.root.description)),
            ("local_root", .string(result.localRoot.description)),
            ("unfinished_push", .bool(result.hasUnfinishedPush)),
            ("deadlines_not_carried", .number(result.deadlinesNotCarried)),
            ("entries_skipped", .number(result.unsupported.count)),
            ("skipped", .array(result.unsupported.json)),
          ]).text)
      } else if result.isEqual {
        Output.print(
          "equal: \(EntryCount(result.entries, areFiles: result.countsFiles)), root \(result.root)")
      } else {
        // The differences of a directory include its subdirectories.
        let (one, many) = result.countsFiles ? ("path", "paths") : ("entry", "entries")
        Output.complain(
          result.differenceCount == 1 ? "1 \(one) differs" : "\(result.differenceCount) \(many) differ")
        Self.noteIfDeployment(path)
      }
      if !result.isEqual { throw Exit.verification }
      if result.unsupported.count > 0 { throw Exit.partial }
    } catch {
      throw exit(after: error, on: connection)
    }
  }

  private static func noteIfDeployment(_ location: LocationArgument) {
    guard case .path(let path)? = location.local,
      ["/current/.", "/trees/."].allSatisfy({ access(PathText.cString(path + $0), F_OK) == 0 })
    else { return }
    let shown: String = printable(PathText.bytes(path))
    Output.complain("\(shown) looks like a deployment: verify \(shown)/current instead")
  }
}
