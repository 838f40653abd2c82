extension RepositoryAddress {
  /// Returns the store at this address, without making a request.
  /// - Throws: `ClientFailure` if the settings for S3 are invalid.
  package func open() throws -> any ObjectStore { try open(in: .process) }

  package func open(
    in environment: StorageEnvironment, sender: (CertificateAuthorities) -> any HTTPSender = CurlSender.init
  ) throws -> any ObjectStore {
    switch location {
    case .directory(let path): return DirectoryStore(address: self, path: path)
    case .web(let url):
      return WebStore(address: self, url: url, sender: sender(CertificateAuthorities(environment)))
    case .s3(let bucket, let prefix):
      let settings = try AWSSettings(environment)
      return S3Store(
        address: self,
        dialect: S3Dialect(bucket: bucket, prefix: prefix, settings: settings, environment: environment),
        sender: sender(CertificateAuthorities(environment, preferred: settings.certificateFile)))
    }
  }
}
