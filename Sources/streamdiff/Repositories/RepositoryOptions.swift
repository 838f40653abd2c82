import ArgumentParser
import StreamDiffCore
import StreamDiffRepository
import StreamDiffService

/// The keys of a command that only reads a repository.
struct RepositoryReadKeys: ParsableArguments {
  @Option(
    help: ArgumentHelp(
      "Public key that must have signed the repository, and any spare keys.", valueName: "key|file"))
  var trust: String?
  @Option(help: ArgumentHelp("Key of an encrypted repository.", valueName: "file"))
  var encryptKey: String?
  @Option(
    help: ArgumentHelp(
      "Accept the repository with this id, when you rotate backup disks at one path.", valueName: "id"),
    transform: { text in
      guard let id = RepositoryID(text) else { throw ValidationError("an id has 32 hexadecimal digits") }
      return id
    })
  var acceptDisk: RepositoryID?

  var areGiven: Bool { trust != nil || encryptKey != nil }

  /// Reads the key files, but makes no request.
  func open(
    _ url: String, signKey: String? = nil, headerFile: String? = nil, local: LocalState = .standard,
    caching: HeadCaching = HeadCaching()
  )
    throws
    -> Repository
  {
    let keys = try RepositoryKeys(signKeyFile: signKey, trust: trust, encryptKeyFile: encryptKey)
    return try open(url, with: keys, headerFile: headerFile, local: local, caching: caching)
  }

  func open(
    _ url: String, with keys: RepositoryKeys, headerFile: String? = nil, local: LocalState = .standard,
    caching: HeadCaching
  ) throws -> Repository {
    let address = try RepositoryAddress(url)
    guard acceptDisk == nil || address.isDirectory else {
      throw ClientFailure(.refused, "--accept-disk needs a directory: omit it for \(address)")
    }
    var local = local
    local.acceptedDisk = acceptDisk
    return Repository(
      try address.open(headerFile: headerFile, caching: caching) { Output.complain($0) }, keys: keys,
      local: local
    ) {
      Output.complain($0)
    }
  }
}

/// The keys of a command that may write to a repository.
struct RepositoryKeyOptions: ParsableArguments {
  @Option(help: ArgumentHelp("Private key that signs the repository.", valueName: "file"))
  var signKey: String?
  @OptionGroup var reading: RepositoryReadKeys

  var areGiven: Bool { signKey != nil || reading.areGiven }

  /// A PEM text starts with dashes, so the parser would take it for an unknown option, and print it.
  static func checkSecrets(in arguments: [String]) throws {
    for (option, value) in zip(arguments, arguments.dropFirst())
    where ["--sign-key", "--trust", "--encrypt-key"].contains(option) && value.hasPrefix("-") {
      if let refusal = RepositoryKeys.refusal(ofKeyArgument: value) { throw Exit.because(of: refusal) }
    }
  }

  /// The parser keeps only the last value of a repeated option.
  static func warnOfRepeatedTrust(in arguments: [String]) {
    let options = arguments.prefix { $0 != "--" }
    guard options.count(where: { $0 == "--trust" || $0.hasPrefix("--trust=") }) > 1 else { return }
    Output.complain(
      "warning: only the last --trust counts; to trust several keys, put them in one file, the present one first"
    )
  }

  /// Reads the key files, but makes no request.
  func open(_ url: String) throws -> Repository { try reading.open(url, signKey: signKey) }

  func openToWrite(_ url: String, caching: HeadCaching) throws -> Repository {
    try reading.open(url, signKey: signKey, caching: caching).writable()
  }
}

/// The repository that a subcommand of `repo` works on.
struct RepositoryOptions: ParsableArguments {
  @Argument(help: "A directory, s3://BUCKET/PREFIX, or for reading an http(s):// URL.") var url: String
  @OptionGroup(title: "Keys") var keys: RepositoryKeyOptions

  @Option(
    help: ArgumentHelp("Largest rate of uploads and downloads together.", valueName: "12MB|100Mbit"))
  var rateMax: String?

  func validate() throws { _ = try Self.rate(rateMax) }

  static func rate(_ text: String?) throws -> ByteRate? {
    var settings = AdaptationSettings()
    do throws(TunableError) { try settings.set(.rateMax, to: text ?? "none") } catch {
      throw ValidationError("--\(error.detail)")
    }
    return settings.rateMax
  }

  func openToWrite(caching: HeadCaching = .keepingLifetime) throws -> Repository {
    try keys.openToWrite(url, caching: caching).limited(to: rateMax)
  }
}

/// `--head-max-age`. Without it, a push stores the head with `no-cache`, and a prune keeps its lifetime.
struct HeadAgeOption: ParsableArguments {
  @Option(
    help: ArgumentHelp("In S3, let caches keep the head this long. `publish` stores 5s.", valueName: "time"))
  var headMaxAge: TimeSpan?

  func validate() throws {
    guard let age = headMaxAge?.duration, age > HeadCaching.longestLifetime || age.components.attoseconds != 0
    else {
      return
    }
    throw ValidationError(
      "--head-max-age takes whole seconds up to 1h, because it delays each release and rollback")
  }
}

/// `--header-file`, for the commands that can read from a web server.
struct WebServerOptions: ParsableArguments {
  @Option(
    help: ArgumentHelp(
      "Send the `Name: value` lines of this file to a private web server.", valueName: "file"))
  var headerFile: String?
}

/// The repository of a subcommand of `repo` that only reads.
struct RepositoryReadOptions: ParsableArguments {
  @OptionGroup var repository: RepositoryOptions
  @OptionGroup(title: "Keys") var web: WebServerOptions

  /// Refuses a web server unless the keys can authenticate what it sends.
  func openToRead() throws -> Repository {
    let keys = repository.keys
    return try keys.reading.open(repository.url, signKey: keys.signKey, headerFile: web.headerFile)
      .limited(to: repository.rateMax).trusted()
  }
}

extension Repository {
  /// Refuses a web server unless the keys can authenticate what it sends.
  func trusted() throws -> Repository {
    guard !store.address.isWeb || keys.authenticates else {
      throw ClientFailure(
        .refused, "a web server is not trusted: add --trust with the repository's public key")
    }
    return self
  }

  /// Refuses a web server, also if the command would find nothing to write.
  func writable() throws -> Repository {
    guard !store.address.isWeb else { throw store.address.unsupportedOverHTTP("written").clientFailure }
    return self
  }

  /// - Parameter rate: the value of `--rate-max`.
  func limited(to rate: String?) throws -> Repository {
    store.meter.throttle.rate = try RepositoryOptions.rate(rate)
    return self
  }
}

/// `--json`, for commands without `ServerOptions`.
struct JSONOption: ParsableArguments {
  @Flag(help: "Print the result as one JSON object.") var json = false
}

/// `push --repo`.
struct PushRepositoryOptions: ParsableArguments {
  @Option(help: ArgumentHelp("Publish to this repository instead of a server.", valueName: "url"))
  var repo: String?
  @OptionGroup var keys: RepositoryKeyOptions
  @OptionGroup var head: HeadAgeOption

  func validate() throws {
    guard head.headMaxAge == nil || repo?.lowercased().hasPrefix("s3://") == true else {
      throw ValidationError(
        "--head-max-age needs --repo s3://…: for a directory, set the header in your web server")
    }
    guard repo != nil || keys.reading.acceptDisk == nil else {
      throw ValidationError("--accept-disk needs --repo")
    }
    guard repo != nil || !keys.areGiven else {
      throw ValidationError("--sign-key, --trust and --encrypt-key need --repo")
    }
  }

  func open() throws -> Repository? {
    let caching = HeadCaching(lifetime: head.headMaxAge?.duration ?? .zero)
    return try repo.map { try keys.openToWrite($0, caching: caching) }
  }
}
