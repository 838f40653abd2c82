import ArgumentParser
import StreamDiffCore
import StreamDiffRepository
import StreamDiffService

/// The flags with which a pull reads a repository. `--interval` applies to a server too.
struct RepositoryReadFlags: ParsableArguments {
  @Option(
    help: ArgumentHelp("Pull only the content that has this root.", valueName: "hex"),
    transform: { text in
      guard let root = Digest(hex: text) else { throw ValidationError("a root has 64 hexadecimal digits") }
      return root
    })
  var root: Digest?

  @Option(
    help: ArgumentHelp(
      "With --follow, the time between polls, or between reports to a server. Default: 10s.",
      valueName: "time"))
  var interval: TimeSpan?
}

extension Pull {
  /// `--at` without the `:@newest` that chooses within a backup.
  private var repositoryVersion: String? {
    let suffix = ":\(VersionChoice.newestName)"
    return flags.at.map { $0.hasSuffix(suffix) ? String($0.dropLast(suffix.count)) : $0 }
  }

  func validateRepository() throws {
    func refuse(_ condition: Bool, _ message: String) throws {
      if condition { throw ValidationError(message) }
    }
    try refuse(reading.interval != nil && !flags.follow, "--interval needs --follow")
    guard let url = repository.repo else {
      try refuse(reading.root != nil, "--root needs --repo")
      if try backupRead() != nil {
        return try refuse(flags.follow, "a backup does not change: omit --follow")
      }
      try ReportFlags.check(interval: reading.interval)
      return try flags.snapshot.validate(with: nil)
    }
    try refuse(
      server.tokenFile != nil || server.login, "a token has no effect with --repo, which needs no server")
    try refuse(
      flags.at == SnapshotSelector.latestName,
      "a repository has no snapshots: --at \(VersionChoice.newestName) reads its newest version")
    do { _ = try repositoryVersion.map(RepositoryHead.Selector.parse) } catch {
      throw ValidationError("--at: \(error)")
    }
    try refuse(
      server.server != nil || server.remote != nil || server.zone != nil,
      "--repo needs no server: omit --server, --remote and --zone")
    if let setting = tunables.firstForServers {
      throw ValidationError("--\(setting.name) is a request to a server, and has no effect with --repo")
    }
    try refuse(
      flags.follow && repositoryVersion.flatMap { RepositoryHead.Selector($0) } != nil,
      "--follow cannot be used with a time in --at: only a tag can move")
    try refuse(reading.interval?.duration == .zero, "--interval must be above zero")
    try refuse(
      reading.root != nil && flags.follow, "--root names one state, so --follow needs --trust instead")
    try refuse(
      (try? RepositoryAddress(url))?.isWeb == true && repository.keys.trust == nil && reading.root == nil,
      "a web server is not trusted: add --trust with the repository's public key, or --root")
  }

  /// - Returns: `nil` without `--backup`.
  func backupRead() throws -> BackupRead? {
    try repository.backup.map {
      try BackupRead(
        BackupLocation(text: $0, keys: repository.keys, headerFile: repository.web.headerFile), at: flags.at)
    }
  }

  /// - Returns: `nil` without `--repo`.
  func repositoryPull() throws -> RepositoryPull? {
    guard let url = repository.repo else { return nil }
    var local = LocalState.standard
    // A head that nothing authenticates must neither be remembered nor stand in the way of a root.
    if reading.root != nil, repository.keys.trust == nil { local.stateDirectory = nil }
    local.keepsToOneRepository = flags.follow
    local.acceptsOlderHead = flags.follow ? nil : flags.acceptLoss
    let interval = reading.interval?.duration ?? RepositorySource.standardInterval
    let caching = flags.follow ? HeadCaching(pollingEvery: interval) : HeadCaching()
    var pull = RepositoryPull(
      try repository.keys.open(url, headerFile: repository.web.headerFile, local: local, caching: caching)
        .limited(
          to: tunables.rateMax))
    let name = flags.keyspace.name
    pull.keyspace = flags.keyspace.given == nil && name == .default ? nil : name
    pull.version = try repositoryVersion.map(RepositoryHead.Selector.parse)
    pull.takesNewestInBackup = flags.at?.hasSuffix(VersionChoice.newestName) == true
    pull.root = reading.root
    return pull
  }

}
