import StreamDiffFiles

extension RepositoryAddress {
  /// Returns the store at this address, without making a request.
  /// - Parameter headerFile: holds the headers that a private web server demands.
  /// - Throws: `ClientFailure` if the settings for S3 or the headers are invalid.
  package func open(
    headerFile: String? = nil, caching: HeadCaching = HeadCaching(),
    warn: @escaping @Sendable (String) -> Void = { _ in }
  ) throws
    -> any ObjectStore
  {
    var environment = StorageEnvironment.process
    environment.warn = warn
    return try open(in: environment, headerFile: headerFile, caching: caching)
  }

  package func open(
    in environment: StorageEnvironment, headerFile: String? = nil, caching: HeadCaching = HeadCaching(),
    sender makeSender: (CertificateAuthorities) -> any HTTPSender = CurlSender.init
  ) throws -> any ObjectStore {
    guard headerFile == nil || isWeb else {
      throw ClientFailure(.refused, "--header-file needs an http:// or https:// address: omit it for \(self)")
    }
    func routedSender(_ authorities: CertificateAuthorities) -> any HTTPSender {
      let sender = makeSender(authorities)
      guard let routes = ProxyRoutes(environment: environment.variable) else { return sender }
      return ProxySender(routes: routes, sender: sender)
    }
    switch location {
    case .directory(let path): return DirectoryStore(address: self, path: path)
    case .web(let url):
      var sender = routedSender(CertificateAuthorities(environment))
      if let headerFile {
        sender = try PrivateHeaderSender(headersAt: headerFile, in: environment, sender: sender)
      }
      return WebStore(address: self, url: url, sender: sender, caching: caching)
    case .s3(let bucket, let prefix):
      let settings = try AWSSettings(environment)
      let sender = routedSender(CertificateAuthorities(environment, preferred: settings.certificateFile))
      settings.warnings.forEach(environment.warn)
      let fallback: AnonymousFallback? =
        if case .container = settings.issuer { .init(sender, warn: environment.warn) } else { nil }
      let issued: (cache: CredentialCache, source: String)? =
        switch settings.issuer {
        case nil: nil
        case .process(let process): (CredentialCache(issue: { try await process.run() }), process.source)
        case .container(let agent):
          (
            CredentialCache(issue: { try await agent.fetch(in: environment, sender: sender) }),
            ContainerCredentials.source
          )
        case .webIdentity(let identity):
          (
            CredentialCache(issue: {
              try await identity.assumeRole(for: self, in: environment, sender: sender)
            }),
            identity.source
          )
        }
      let dialect = S3Dialect(
        bucket: bucket, prefix: prefix, settings: settings, environment: environment, issued: issued,
        fallback: fallback)
      return S3Store(
        address: self, dialect: dialect, sender: fallback ?? sender, caching: caching, warn: environment.warn)
    }
  }
}
