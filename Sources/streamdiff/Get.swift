import ArgumentParser
import StreamDiffCore
import StreamDiffService

struct Get: NamedCommand {
  static let configuration = CommandConfiguration(
    commandName: "get",
    abstract: "Print the value of a key and nothing else.",
    discussion: """
      Examples:
        streamdiff get colour
        streamdiff get session/42 --deadline
        streamdiff get css/site.css --in site > site.css

      In a directory keyspace the key is a path: the bytes of the file, or the target of the link, are \
      printed. `ls` lists the paths. Other gRPC clients read files with the Files service, not with KeyValue.Get.

      \(Exit.table)
      The exit code is 1 if the key does not exist.
      """)

  @OptionGroup var server: ServerOptions
  @OptionGroup var keyspace: KeyspaceOptions
  @OptionGroup var named: NameOption
  @OptionGroup var reading: ConsistencyOptions
  @OptionGroup var snapshot: SnapshotReadOptions
  @OptionGroup(title: "Backup") var stored: BackupReadOptions
  @Argument(help: "A key, or a path in a directory keyspace.") var key: String

  @Flag(help: "Print when the key expires, or `never`, instead of its value; --json has both.")
  var deadline = false
  @Flag(help: "Fetch a Merkle proof of the value and check it; --json prints it.") var proof = false
  @Option(
    help: ArgumentHelp(
      "The root that the proof must lead to; implies --proof. Exits with 3 otherwise.", valueName: "hex"))
  var root: String?

  var selection: ChannelSelection? { named.target }

  var readsBackup: Bool { stored.backup != nil }

  func validate() throws {
    try stored.validate(snapshot, with: selection)
    if deadline, proof || root != nil {
      throw ValidationError("a proof covers only the value: omit --deadline, or --proof and --root")
    }
    if readsBackup, deadline || proof || root != nil {
      throw ValidationError(
        "--backup checks the root of the whole version, which has no deadlines: omit --deadline, --proof and --root"
      )
    }
    if let root, Digest(hex: root) == nil {
      throw ValidationError("--root \(root): a root has 64 hexadecimal digits")
    }
  }

  func run(on connection: Connection) async throws {
    do {
      let key = try keyBytes(key)
      if let backup = try stored.read(at: snapshot, of: selection) {
        return try await read(key, from: backup.entries(of: keyspace.name, observer: server.observer))
      }
      let view = snapshot.completed(by: selection)
      try await view.withClient(
        connection, of: keyspace.name, reading.consistency, expectsVersions: selection != nil
      ) { client in
        let entry = try await client.get(key, in: keyspace.name)
        // A file or a proof takes further calls, and a push must not change the version between them.
        guard !client.isPinned, entry.version != nil, entry.kind == .directory || proof || root != nil
        else {
          return try await read(key, entry, from: client)
        }
        try await client.withVersion(VersionChoice.newestName, of: keyspace.name) { pinned in
          try await read(key, pinned.get(key, in: keyspace.name), from: pinned)
        }
      }
    } catch {
      throw exit(after: error, on: connection)
    }
  }

  private func read(_ key: [UInt8], _ entry: StreamDiffClient.Entry, from client: StreamDiffClient)
    async throws
  {
    if deadline, entry.kind == .directory {
      throw ClientFailure(.refused, "\(keyspace.name) holds a directory, and files have no deadlines")
    }
    let key = entry.kind == .directory ? Self.path(key) : key
    var printer = Printer(isJSON: server.json, version: entry.version)
    var isFound = entry.value != nil
    if proof || root != nil {
      if try await printProven(key, entry, from: client) { return }
      isFound = false
    } else if entry.kind == .directory {
      isFound = try await DirectoryListing.read(key, in: keyspace.name, from: client) { printer.add($0) }
    } else if let value = entry.value {
      printer.add(
        deadline && !server.json ? Array("\(entry.deadline?.description ?? "never")\n".utf8) : value)
    }
    guard isFound else { throw absence(hasKeyspace: entry.kind != nil) }
    printer.finish(index: entry.index, deadline: entry.deadline)
  }

  private func read(_ key: [UInt8], from backup: BackupEntries) async throws {
    var printer = Printer(isJSON: server.json, version: backup.record.number.rawValue)
    let isFound = try await backup.read(backup.kind == .directory ? Self.path(key) : key) { printer.add($0) }
    guard isFound else { throw absence(hasKeyspace: true) }
    printer.finish(index: .zero, deadline: nil)
  }

  /// Reports that the key does not exist.
  private func absence(hasKeyspace: Bool) -> any Error {
    if server.json { Output.print(JSON.object([("found", .bool(false))]).text) }
    guard hasKeyspace else { return ClientFailure(missing: keyspace.name) }
    Output.complain("\(key) is not in \(keyspace.name)")
    return Exit.failed
  }

  /// Drops a leading "/" or "./", as `ls` does.
  private static func path(_ typed: [UInt8]) -> [UInt8] {
    guard let path = try? FileInfo.path(requested: typed), !path.isEmpty else { return typed }
    return path
  }

  /// The proof of a file covers its record, which lists the digests of its pieces.
  /// - Returns: whether the key exists.
  private func printProven(_ key: [UInt8], _ entry: StreamDiffClient.Entry, from client: StreamDiffClient)
    async throws -> Bool
  {
    let isPath = entry.kind == .directory
    if isPath, key.last == UInt8(ascii: "/") {
      throw ClientFailure(.failed, "\(self.key) names a directory, not a file")
    }
    let trusted = root.flatMap { Digest(hex: $0) }
    var printer = Printer(isJSON: server.json, version: entry.version)
    var proven: ProvenEntry?
    if isPath {
      _ = try await DirectoryListing.read(
        key, in: keyspace.name, from: client, emit: { printer.add($0) },
        currentRecord: {
          proven = try await client.prove(DirectoryKey.record(key), in: keyspace.name, root: trusted)
          return proven?.value
        })
    } else {
      proven = try await client.prove(key, in: keyspace.name, root: trusted)
      if let proven { printer.add(proven.value) }
    }
    guard let proven else { return false }
    printer.finish(index: proven.index, deadline: proven.deadline, proof: proven.json)
    if trusted == nil, !server.json {
      Output.complain("the proof leads to root \(proven.root); --root checks it against yours")
    }
    return true
  }

  /// Prints a value piece by piece, or collects it for one JSON object.
  private struct Printer {
    let isJSON: Bool
    let version: UInt64?
    var bytes: [UInt8] = []

    mutating func add(_ more: [UInt8]) {
      if isJSON { bytes += more } else { Output.write(more) }
    }

    func finish(index: LogIndex, deadline: KeyDeadline?, proof: JSON? = nil) {
      guard isJSON else { return }
      var value = JSONText.member("value", bytes)
      if let deadline { value += deadline.jsonSuffix }
      if let version { value += ",\"version\":\(version)".utf8 }
      if let proof { value += ",\"proof\":\(proof.text)".utf8 }
      Output.write(Array("{\"found\":true,\"index\":\(index.rawValue),".utf8) + value + Array("}\n".utf8))
    }
  }
}
