import ArgumentParser
import StreamDiffCore
import StreamDiffRepository
import StreamDiffService

/// An export file or a repository, as a command names it.
struct BackupLocation: Sendable {
  let text: String
  /// Chooses among the backups of a repository.
  var version: RepositoryHead.Selector?
  let keys: RepositoryReadKeys
  let headerFile: String?
  /// Without `version`, takes a repository's latest backup whatever its own tags say.
  var takesLatest: Bool = false

  private var isExport: Bool { text == StandardStream.name || PathText.isFile(text) }

  /// - Parameter push: the command that restores a keyspace without channels from an export; `nil` for a read.
  /// - Returns: also what else reads a keyspace without channels, and the local files that reading the backup needs.
  func channels(of keyspace: KeyspaceName, orElse push: String? = nil) async throws -> (
    channels: BackupChannels, alternative: String, inputs: [PullInput]
  ) {
    let shown = text == StandardStream.name ? "standard input" : PathText.display(text)
    guard !isExport else {
      guard version == nil, !keys.areGiven, headerFile == nil else {
        throw ClientFailure(
          .refused,
          "\(shown) is an export, which holds one backup and needs no keys: give --at only a channel, and omit the flags of a repository"
        )
      }
      let export = try await FileThreads.run { [text] () throws in try ExportReader(argument: text) }
      let alternative = push.map { "`\($0)` restores its newest content" } ?? "--backup reads only versions"
      return (
        try BackupChannels(of: keyspace, in: export, named: shown), alternative,
        [PullInput("the export", text)].compactMap(\.self)
      )
    }
    let repository = try keys.open(text, headerFile: headerFile).trusted()
    let source = try await RepositoryRestoreSource(repository, at: takesLatest ? version ?? .latest : version)
    let name = "backup v\(source.version.version) of \(repository.store.address)"
    if let symptom = source.unreadableTags[keyspace] {
      throw ClientFailure(
        .verification, "the channels of \(keyspace) in \(name) cannot be read, because \(symptom)")
    }
    let pull = [
      "streamdiff", "pull", "DEST", "--repo", text, "--at", "v\(source.version.version)", "--keyspace",
      "\(keyspace)",
    ]
    let alternative =
      "`\(shellCommandLine(pull))`\(keys.areGiven ? " with the keys" : "") fetches its newest content"
    return (try BackupChannels(of: keyspace, in: source, named: name), alternative, repository.inputs)
  }
}

/// A channel's version in a backup, as `--backup` and `--at` name it.
struct BackupRead: Sendable {
  static let help: ArgumentHelp = ArgumentHelp(
    "Read a channel's version in this export or repository, without a server. --at takes CHANNEL (default: stable) or @newest, "
      + "the repository's version or a time, or both as v3:canary.", valueName: "file|url")

  private var location: BackupLocation
  private let choice: VersionChoice

  /// - Parameter named: the channel of a NAME.
  init(_ location: BackupLocation, at: String?, channel named: VersionTag? = nil) throws(ValidationError) {
    self.location = location
    var chosen: VersionChoice?
    if let at {
      self.location.version = RepositoryHead.Selector(at)
      if self.location.version == nil {
        let colon = at.lastIndex(of: ":")
        self.location.version = colon.flatMap { RepositoryHead.Selector(String(at[..<$0])) }
        chosen = VersionChoice(colon.map { String(at[$0...].dropFirst()) } ?? at)
        guard chosen != nil, (colon == nil) == (self.location.version == nil) else {
          throw ValidationError(
            "with --backup, --at takes a channel or @newest, a repository's version or time, or both as v3:canary"
          )
        }
      }
    }
    guard chosen == nil || named == nil else {
      throw ValidationError("name the channel either in NAME or in --at")
    }
    choice = chosen ?? named.map { .named(.tag($0)) } ?? .unnamed
    self.location.takesLatest = choice == .newest
  }

  func open(_ keyspace: KeyspaceName, observer: TerminalObserver) async throws -> (
    version: BackupVersion, inputs: [PullInput]
  ) {
    let (channels, version, inputs) = try await choose(in: keyspace, observer: observer)
    return (try await channels.contents(of: [version], observer: observer)[0], inputs)
  }

  /// Opens the version for a command that reads only a part of it.
  func entries(of keyspace: KeyspaceName, observer: TerminalObserver) async throws -> BackupEntries {
    let (channels, version, _) = try await choose(in: keyspace, observer: observer)
    return try await channels.entries(of: version, observer: observer)
  }

  private func choose(in keyspace: KeyspaceName, observer: TerminalObserver) async throws -> (
    BackupChannels, VersionRecord, [PullInput]
  ) {
    let (channels, alternative, inputs) = try await location.channels(of: keyspace)
    _ = try channels.wholeHistory(orElse: alternative)
    let version: VersionRecord = try channels.version(choice)
    // A damaged server has left its newest version out, or some tagged ones.
    if version == channels.history?.head { channels.warnings.forEach(observer.warn) }
    return (channels, version, inputs)
  }
}

/// `--backup` for the commands that have no `--repo`.
struct BackupReadOptions: ParsableArguments {
  @Option(help: BackupRead.help, completion: .file()) var backup: String?
  @OptionGroup var keys: RepositoryReadKeys
  @OptionGroup var web: WebServerOptions

  func validate() throws {
    guard backup == nil, keys.areGiven || keys.acceptDisk != nil || web.headerFile != nil else { return }
    throw ValidationError("--trust, --encrypt-key, --accept-disk and --header-file need --backup")
  }

  /// - Returns: `nil` without `--backup`.
  func read(at snapshot: SnapshotReadOptions, of name: ChannelSelection?) throws(ValidationError)
    -> BackupRead?
  {
    guard let backup else { return nil }
    return try BackupRead(
      BackupLocation(text: backup, keys: keys, headerFile: web.headerFile), at: snapshot.at,
      channel: name?.channel)
  }

  /// Checks `--at` for a backup or for a server.
  func validate(_ snapshot: SnapshotReadOptions, with name: ChannelSelection?) throws {
    if try read(at: snapshot, of: name) == nil { try snapshot.validate(with: name) }
  }
}
