import ArgumentParser
import StreamDiffCore
import StreamDiffRepository
import StreamDiffService

/// The flags with which `pull` and `deploy` read a repository or a backup, apart from the repository's address.
struct StoredSourceOptions: ParsableArguments {
  @Option(help: BackupRead.help, completion: .file()) var backup: String?
  @OptionGroup var keys: RepositoryReadKeys
  @OptionGroup var web: WebServerOptions
  @Option(
    help: ArgumentHelp("Take only the content of the repository that has this root.", valueName: "hex"),
    transform: { text in
      guard let root = Digest(hex: text) else { throw ValidationError("a root has 64 hexadecimal digits") }
      return root
    })
  var root: Digest?

  /// - Returns: `nil` without `--backup`.
  func backupRead(at: String?, channel: VersionTag? = nil) throws -> BackupRead? {
    try backup.map {
      try BackupRead(
        BackupLocation(text: $0, keys: keys, headerFile: web.headerFile), at: at, channel: channel)
    }
  }

  var inputs: [PullInput] {
    [
      PullInput("--trust", keys.trust), PullInput("--encrypt-key", keys.encryptKey),
      PullInput("--header-file", web.headerFile),
    ].compactMap(\.self)
  }
}

/// A keyspace in the repository at an exact address, as `pull --repo` and `deploy --from` name it.
struct RepositoryRead: Sendable {
  private let url: String
  private let options: StoredSourceOptions
  private let version: RepositoryHead.Selector?
  private let takesNewestInBackup: Bool

  /// - Parameter at: a version, a tag or a time. The suffix `:@newest` chooses within a backup.
  init(_ url: String, _ options: StoredSourceOptions, at: String?) throws(ValidationError) {
    guard (try? RepositoryAddress(url))?.isWeb != true || options.keys.trust != nil || options.root != nil
    else {
      throw ValidationError(
        "a web server is not trusted: add --trust with the repository's public key, or --root")
    }
    let suffix = ":\(VersionChoice.newestName)"
    self.url = url
    self.options = options
    version = try Self.version(at.map { $0.hasSuffix(suffix) ? String($0.dropLast(suffix.count)) : $0 })
    takesNewestInBackup = at?.hasSuffix(VersionChoice.newestName) == true
  }

  static func version(_ at: String?) throws(ValidationError) -> RepositoryHead.Selector? {
    guard at != SnapshotSelector.latestName else {
      throw ValidationError(
        "a repository has no snapshots: --at \(VersionChoice.newestName) reads its newest version")
    }
    do { return try at.map(RepositoryHead.Selector.parse) } catch { throw ValidationError("--at: \(error)") }
  }

  /// Reads the keys, but makes no request.
  /// - Parameter interval: the time between polls; `nil` for a single pull.
  func open(
    _ keyspace: KeyspaceName?, pollingEvery interval: Duration?, acceptsLoss: Bool, isUnattended: Bool = false
  ) throws
    -> RepositoryPull
  {
    var local = LocalState.standard
    // A head that nothing authenticates must neither be remembered nor stand in the way of a root.
    if options.root != nil, options.keys.trust == nil { local.stateDirectory = nil }
    local.keepsToOneRepository = interval != nil
    local.acceptsOlderHead = interval == nil ? acceptsLoss : nil
    let caching = interval.map { HeadCaching(pollingEvery: $0, isUnattended: isUnattended) } ?? HeadCaching()
    var pull = RepositoryPull(
      try options.keys.open(url, headerFile: options.web.headerFile, local: local, caching: caching))
    pull.keyspace = keyspace
    pull.version = version
    pull.takesNewestInBackup = takesNewestInBackup
    pull.root = options.root
    return pull
  }
}
