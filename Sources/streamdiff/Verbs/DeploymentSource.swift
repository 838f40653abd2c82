import ArgumentParser
import StreamDiffCore
import StreamDiffRepository
import StreamDiffService

/// The flags that tell `deploy` where its content is, and which version to take in place of a channel's.
struct DeploymentSource: ParsableArguments {
  @Option(
    help: ArgumentHelp(
      "Deploy a version (v12), a snapshot (its index, or @latest) or a repository's time, or follow @newest.",
      valueName: "version"), completion: .list([VersionChoice.newestName, SnapshotSelector.latestName]))
  var at: String?
  @Flag(help: "Take the newest content until the channel stable exists.") var orNewest = false
  @Option(help: ChannelRepository.addressHelp) var repo: String?
  @Option(
    help: ArgumentHelp(
      "Use the keyspace NAME of the repository at this address, as `push --repo` writes it.", valueName: "url"
    ))
  var from: String?
  @OptionGroup var reading: StoredSourceOptions

  var settings: RepositorySettings {
    RepositorySettings(
      address: repo ?? from, trust: reading.keys.trust, encryptKey: reading.keys.encryptKey,
      headerFile: reading.web.headerFile, isExact: from != nil)
  }

  /// The flag that names content which never changes, if there is one.
  var fixingFlag: String? {
    if reading.backup != nil { return "--backup" }
    if reading.root != nil { return "--root" }
    return at == nil || at == VersionChoice.newestName ? nil : "--at"
  }

  /// The channel to follow; `nil` if a flag chooses the content.
  func channel(of name: ChannelSelection) -> VersionTag? {
    at == nil && !orNewest && fixingFlag == nil ? name.channel ?? .stable : nil
  }

  func validate(for name: ChannelSelection) throws {
    func refuse(_ condition: Bool, _ message: String) throws {
      if condition { throw ValidationError(message) }
    }
    try refuse(
      [repo, from, reading.backup].count { $0 != nil } > 1, "give only one of --repo, --from and --backup")
    try refuse(orNewest && (name.channel != nil || at != nil), "--or-newest excludes NAME:CHANNEL and --at")
    try refuse(reading.root != nil && from == nil, "--root needs --from")
    guard try reading.backupRead(at: at, channel: name.channel) == nil else { return }
    try refuse(reading.keys.acceptDisk != nil && from == nil, "--accept-disk needs --from or --backup")
    guard let at else { return }
    try refuse(
      VersionTag(at) != nil && RepositoryHead.Selector(at) == nil,
      "--at takes no channel: write NAME:CHANNEL, as in \(name.keyspace):\(at)")
  }

  func connection(_ server: ServerOptions) async throws -> Connection {
    try await reading.backup == nil ? Connection.forVerb(server, or: settings) : Connection(server)
  }

  /// Tells a runner what to read.
  func prepare(_ runner: inout PullRunner, for name: ChannelSelection) throws {
    if let backup = try reading.backupRead(at: at, channel: name.channel) {
      runner.backup = backup
    } else if let repository = runner.connection.repository {
      runner.repositoryURL = try repository.url(of: name.keyspace)
      runner.openRepository = try opener(of: name, in: repository, acceptsLoss: runner.options.acceptsLoss)
    } else if at != nil {
      try SnapshotReadOptions(at: at).validate(with: name)
      runner.pinned = SnapshotReadOptions(at: at).completed(by: name).at
    }
  }

  /// - Returns: a function that takes the time between polls, and reads the keys.
  func opener(of name: ChannelSelection, in repository: ChannelRepository, acceptsLoss: Bool = false) throws
    -> @Sendable (Duration?) throws -> RepositoryPull
  {
    guard at == nil || name.channel == nil else { throw ValidationError("give either NAME:CHANNEL or --at") }
    let channel: VersionTag? = name.channel ?? self.channel(of: name)
    guard repository.settings.isExact else {
      let version: RepositoryHead.Selector? = try channel.map { .tag($0) } ?? RepositoryRead.version(at)
      return { try repository.pull(of: name.keyspace, at: version, pollingEvery: $0) }
    }
    // A remote or a service's unit may have supplied the keys.
    var options: StoredSourceOptions = reading
    options.keys.trust = repository.settings.trust
    options.keys.encryptKey = repository.settings.encryptKey
    options.web.headerFile = repository.settings.headerFile
    let read = try RepositoryRead(repository.url(of: name.keyspace), options, at: at ?? channel?.description)
    return { try read.open(name.keyspace, pollingEvery: $0, acceptsLoss: acceptsLoss, isUnattended: true) }
  }
}
