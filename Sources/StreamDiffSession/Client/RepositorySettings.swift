/// Where the repositories of the verbs are, and their keys, as flags or a remote name them.
package struct RepositorySettings: Equatable, Sendable {
  /// Each NAME has a repository below this address.
  package var address: String?
  package var signKey: String?
  /// A public key, or its file.
  package var trust: String?
  package var encryptKey: String?
  package var headerFile: String?
  /// Whether `address` is that of a repository itself, in which NAME is a keyspace.
  package var isExact: Bool

  package init(
    address: String? = nil, signKey: String? = nil, trust: String? = nil, encryptKey: String? = nil,
    headerFile: String? = nil, isExact: Bool = false
  ) {
    self.address = address
    self.signKey = signKey
    self.trust = trust
    self.encryptKey = encryptKey
    self.headerFile = headerFile
    self.isExact = isExact
  }

  package var isEmpty: Bool { self == RepositorySettings() }

  /// The settings that are given, with the names of their flags.
  package var flags: [(name: String, value: String)] {
    let all: [(String, String?)] = [
      (isExact ? "--from" : "--repo", address), ("--sign-key", signKey), ("--trust", trust),
      ("--encrypt-key", encryptKey),
      ("--header-file", headerFile),
    ]
    return all.compactMap { name, value in value.map { (name, $0) } }
  }

  /// Takes each missing setting from `defaults`.
  package func completed(by defaults: RepositorySettings) -> RepositorySettings {
    RepositorySettings(
      address: address ?? defaults.address, signKey: signKey ?? defaults.signKey,
      trust: trust ?? defaults.trust, encryptKey: encryptKey ?? defaults.encryptKey,
      headerFile: headerFile ?? defaults.headerFile, isExact: isExact)
  }
}
