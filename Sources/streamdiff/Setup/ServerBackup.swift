import ArgumentParser
import Glibc
import StreamDiffCore
import StreamDiffRepository
import StreamDiffService

/// The options of `init --restore` for its backup.
struct ServerBackupOptions: ParsableArguments {
  @Option(
    help: ArgumentHelp(
      "A version such as v12, or the last one up to a time (UTC by default). Default: the latest.",
      valueName: "version|time"), transform: RepositoryHead.Selector.parse)
  var at: RepositoryHead.Selector?
  @OptionGroup var keys: RepositoryReadKeys
  @OptionGroup var web: WebServerOptions
  @OptionGroup var history: RestoreVersionsOption

  var namesRepository: Bool { at != nil || keys.areGiven || keys.acceptDisk != nil || web.headerFile != nil }
  var areGiven: Bool { namesRepository || !history.versions }
}

/// The export, or the version of a repository, from which `init --restore` takes the data.
struct ServerBackup {
  struct Restored {
    let lines: [String]
    let json: [(String, JSON)]
    /// Whether the backup had all that the restore was asked for.
    let isComplete: Bool
  }

  private let source: any VersionBackup
  private let gaps: BackupGaps
  private let name: String
  private let isRepository: Bool
  private let withVersions: Bool
  /// Whether a repository lacks tags or withdrawals that the restore was asked for.
  private var lacksTags: Bool = false

  init(_ argument: String, options: ServerBackupOptions) async throws {
    withVersions = options.history.versions
    isRepository = argument.firstRange(of: "://") != nil || PathText.exists(argument + "/.")
    guard isRepository else {
      guard argument != StandardStream.name || isatty(STDIN_FILENO) == 0 else {
        throw ClientFailure.unchanged("standard input is a terminal: redirect it, or name a file")
      }
      guard !options.namesRepository else {
        throw ClientFailure.unchanged(
          "an export has no keys and one version: leave out the options for a repository")
      }
      let reader = try await FileThreads.run { () throws in try ExportReader(argument: argument) }
      source = reader
      gaps = reader.gaps
      name = "the export"
      return
    }
    let repository = try options.keys.open(argument, headerFile: options.web.headerFile)
    guard !repository.store.address.isWeb || repository.keys.authenticates else {
      throw ClientFailure.unchanged(
        "a web server is not trusted: add --trust with the repository's public key")
    }
    let opened = try await RepositoryRestoreSource(
      repository, at: options.at, needsVersions: withVersions, onlyContent: !withVersions)
    lacksTags = withVersions && opened.isIncomplete
    source = opened
    gaps = opened.version.gaps
    name = "backup v\(opened.version.version)"
    if let (names, previous) = await opened.omittedKeyspaces() {
      let list = names.map(\.description).joined(separator: ", ")
      Output.complain(
        "\(name) lacks keyspaces that v\(previous) has (\(list)): --at v\(previous) restores that one")
    }
  }

  /// The signed grants and revocations, not verified yet.
  func tokenRecords() async throws -> [[UInt8]] {
    try await reservedEntries(withPrefix: TokenRecord.keyPrefix).map(\.value)
  }

  /// The addresses that the backed-up group had given to its clients and members. A single server usually has none.
  func groupAddresses() async throws -> [ServerAddress] {
    var named = TokenAddresses()
    for (key, value) in try await reservedEntries(withPrefix: TokenAddresses.keyPrefix) {
      named.insert(key: key, value: value)
    }
    return named.all.compactMap { ServerAddress($0) }
  }

  private func reservedEntries(withPrefix prefix: [UInt8]) async throws -> [(key: [UInt8], value: [UInt8])] {
    guard let keyspace = source.manifest.keyspaces.first(where: { $0.name == .reserved }) else { return [] }
    var entries: [(key: [UInt8], value: [UInt8])] = []
    try await source.readBatches(of: keyspace, meter: ScanMeter()) { batch in
      entries += try await FileThreads.run { () throws -> [(key: [UInt8], value: [UInt8])] in
        var found: [(key: [UInt8], value: [UInt8])] = []
        try batch { key, value, _ in
          guard key.withUnsafeBufferPointer({ $0.starts(with: prefix) }) else { return }
          found.append(
            (key.withUnsafeBufferPointer { Array($0) }, value.withUnsafeBufferPointer { Array($0) }))
        }
        return found
      }
    }
    return entries
  }

  func restore(into directory: String, showsProgress: Bool) async throws -> Restored {
    Allocator.reuseLargeBlocks()
    let meter = ScanMeter()
    let result = try await TerminalObserver(showsProgress: showsProgress).show(.scan(meter)) {
      try await DirectoryRestore.run(source, into: directory, withVersions: withVersions, meter: meter)
    }
    let manifest = result.manifest
    let versioned = source.versionedKeyspaces.filter { $0 != .reserved }
    let tags = BackupVersionsOutput(histories: source.histories, restored: result.versions)
    tags.warnAfterRestore(of: versioned, into: manifest, withVersions: withVersions)
    manifest.warnOfUnfinishedPushes(in: name)
    gaps.warn(about: name)
    var lines = [manifest.text("restored \(PathText.display(directory)) from \(name)")]
    if let line = manifest.text(ofDueKeys: result.dueKeys) { lines.append(line) }
    lines += versioned.compactMap(tags.text(ofRestored:))
    if isRepository { lines.append("to continue the backups, add --after-restore to the next `repo backup`") }
    return Restored(
      lines: lines, json: manifest.json + gaps.json + tags.json,
      isComplete: gaps.affectingRestore(withVersions: withVersions).isEmpty && !lacksTags)
  }
}
