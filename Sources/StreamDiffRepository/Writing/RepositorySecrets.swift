import StreamDiffCore

extension Repository {
  /// A shorter secret could slip through a `SecretSearch`, or occur in a file by chance.
  private static let leastSecretBytes: Int = 32

  /// The keys that a release must not publish, whatever file holds them.
  var secrets: [SecretSearch.Secret] {
    var secrets: [SecretSearch.Secret] = []
    for mark in keys.signing?.marks ?? [] { secrets.append(.init(.own("the signing key"), mark: mark)) }
    for mark in keys.encryption?.marks ?? [] { secrets.append(.init(.own("the encryption key"), mark: mark)) }
    if let key = StorageEnvironment.process["AWS_SECRET_ACCESS_KEY"], key.utf8.count >= Self.leastSecretBytes
    {
      secrets.append(.init(.own("the value of AWS_SECRET_ACCESS_KEY"), mark: Array(key.utf8)))
    }
    return secrets
  }
}
