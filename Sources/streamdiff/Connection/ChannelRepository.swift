import ArgumentParser
import StreamDiffCore
import StreamDiffRepository
import StreamDiffService

/// `--repo` and its keys for `publish`, `promote` and `rollback`.
struct ChannelWriterOptions: ParsableArguments {
  @Option(help: ChannelRepository.addressHelp) var repo: String?
  @Option(
    help: ArgumentHelp("Private key that signs the repository.", valueName: "file"), completion: .file())
  var signKey: String?
  @Option(help: ChannelRepository.encryptionHelp, completion: .file()) var encryptKey: String?

  var settings: RepositorySettings {
    RepositorySettings(address: repo, signKey: signKey, encryptKey: encryptKey)
  }
}

/// `--repo` and its keys for `status`.
struct ChannelReaderOptions: ParsableArguments {
  @Option(help: ChannelRepository.addressHelp) var repo: String?
  @Option(
    help: ArgumentHelp(
      "Public key that must have signed the repository, and any spare keys.", valueName: "key|file"),
    completion: .file())
  var trust: String?
  @Option(help: ChannelRepository.encryptionHelp, completion: .file()) var encryptKey: String?
  @OptionGroup var web: WebServerOptions

  var settings: RepositorySettings {
    RepositorySettings(address: repo, trust: trust, encryptKey: encryptKey, headerFile: web.headerFile)
  }
}

/// The address below which the verbs find the repository of each NAME, with its keys.
struct ChannelRepository: Sendable {
  static var addressHelp: ArgumentHelp {
    ArgumentHelp("Use the signed repository URL/NAME instead of a server.", valueName: "url")
  }
  static var encryptionHelp: ArgumentHelp {
    ArgumentHelp("Key of an encrypted repository.", valueName: "file")
  }

  /// The settings of the command line, without those of a remote.
  let given: RepositorySettings
  let settings: RepositorySettings
  let base: RepositoryAddress
  private let url: String

  /// - Returns: `nil` if neither the flags nor the remote name a repository.
  init?(_ given: RepositorySettings, remote: Remote?) throws(ValidationError) {
    self.given = given
    settings = given.completed(by: remote?.repository ?? RepositorySettings())
    guard let url = settings.address else {
      if let flag = given.flags.first { throw ValidationError("\(flag.name) needs --repo") }
      return nil
    }
    self.url = url
    do { base = try RepositoryAddress(url) } catch { throw ValidationError(error.detail) }
  }

  func url(of name: KeyspaceName) throws(ValidationError) -> String {
    if settings.isExact { return url }
    guard ![".", ".."].contains(name.description) else {
      throw ValidationError("'\(name)' cannot name a repository: choose another NAME")
    }
    var start = url[...]
    while start.hasSuffix("/"), !start.hasSuffix("://") { start.removeLast() }
    return "\(start)/\(name)"
  }

  /// The command line that lists the versions of a NAME.
  func logCommand(for name: KeyspaceName) -> String {
    var keys = settings
    keys.address = nil
    let address = (try? url(of: name)) ?? url
    return shellCommandLine(
      ["streamdiff", "repo", "log", address] + keys.flags.flatMap { [$0.name, $0.value] })
  }

  /// The files of the keys and headers.
  var inputs: [PullInput] {
    let files = [
      PullInput("--sign-key", settings.signKey, isSecret: true), PullInput("--trust", settings.trust),
      PullInput("--encrypt-key", settings.encryptKey, isSecret: true),
      PullInput("--header-file", settings.headerFile, isSecret: true),
    ]
    return files.compactMap(\.self)
  }

  // MARK: Writing

  /// Refuses what a release cannot do without the machines' reports, or without a signature.
  func check(
    _ goal: ReleaseMachine.Goal, on name: KeyspaceName, of source: ReleaseSource?, _ options: ReleaseOptions
  )
    throws
  {
    let reason = "a server, because the machines of a repository send no reports"
    if case .publish(let via?) = goal {
      throw ValidationError(
        "--via needs \(reason): publish to \(name):\(via), check its machines, and run `promote`")
    }
    if options.batches != nil {
      throw ValidationError("--batch and --bake need \(reason): `deploy --spread` staggers their switches")
    }
    if options.expectedMachines > 0 { throw ValidationError("--expect needs \(reason)") }
    if base.isWeb {
      throw ValidationError("--repo: a web server cannot be written; name its bucket or directory")
    }
    guard settings.signKey != nil else {
      throw ValidationError("--repo needs --sign-key: `streamdiff repo keygen sign.key` makes a key")
    }
    let address = try RepositoryAddress(url(of: name))
    guard let source, case .directory(let path) = address.location else { return }
    if (PathIdentity.canonical(path) + "/").hasPrefix(PathIdentity.canonical(source.path) + "/") {
      throw ValidationError(
        "the repository \(address) is inside \(source.path), and would be published: choose another --repo")
    }
  }

  /// Reads the keys, but makes no request.
  func release(of target: ChannelReference, rateMax: String?) throws -> RepositoryRelease {
    let caching = HeadCaching(lifetime: HeadCaching.standardAge)
    let repository = try open(target.keyspace, signKey: settings.signKey, caching: caching, local: .standard)
    return RepositoryRelease(of: target, in: try repository.limited(to: rateMax), below: try base.open()) {
      Output.complain($0)
    }
  }

  // MARK: Reading

  func checkForReading(_ name: KeyspaceName, on channel: VersionTag?) throws(ValidationError) {
    _ = try url(of: name)
    guard settings.trust != nil || settings.signKey != nil || settings.isExact else {
      throw ValidationError("--repo needs --trust with the publisher's public key, such as sign.key.pub")
    }
    guard settings.headerFile == nil || base.isWeb else {
      throw ValidationError("--header-file needs an http:// or https:// address")
    }
    do { _ = try channel.map { try RepositoryHead.Tagging($0, moves: true) } } catch {
      throw ValidationError("\(error)")
    }
  }

  /// Reads the keys, but makes no request. It needs the private key only if no public one is given.
  func openToRead(_ name: KeyspaceName, caching: HeadCaching = HeadCaching(), local: LocalState = .standard)
    throws -> Repository
  {
    try open(name, signKey: settings.trust == nil ? settings.signKey : nil, caching: caching, local: local)
  }

  /// - Parameter interval: the time between polls; `nil` for a single pull.
  func pull(of name: KeyspaceName, at version: RepositoryHead.Selector?, pollingEvery interval: Duration?)
    throws -> RepositoryPull
  {
    var local = LocalState.standard
    // DEST remembers the head. It may be the only writable directory, and --accept-loss can reset it.
    local.stateDirectory = nil
    let caching = interval.map { HeadCaching(pollingEvery: $0, isUnattended: true) } ?? HeadCaching()
    return RepositoryPull(of: name, at: version, in: try openToRead(name, caching: caching, local: local))
  }

  private func open(_ name: KeyspaceName, signKey: String?, caching: HeadCaching, local: LocalState) throws
    -> Repository
  {
    let keys = try RepositoryKeys(
      signKeyFile: signKey, trust: settings.trust, encryptKeyFile: settings.encryptKey)
    let store = try RepositoryAddress(url(of: name)).open(headerFile: settings.headerFile, caching: caching) {
      Output.complain($0)
    }
    var local = local
    local.isForChannels = true
    return Repository(store, keys: keys, local: local) { Output.complain($0) }
  }
}
