import StreamDiffCore

/// How `push` and `verify` read their path.
public enum SourceFormat: Hashable, Sendable {
  /// A directory, an export file, or NDJSON with the fields `key` and `value`.
  case automatic
  /// NDJSON with any fields. This string or number field is the key, and the whole line is the value.
  case records(key: String)
  /// One file of any kind. It becomes the only file of a directory keyspace.
  case file
  /// A directory with its times, owners, extended attributes, hard links and special files. The keyspace must be new,
  /// or an archive already.
  case archive
}

/// How `pull` writes its destination.
public enum DestinationFormat: Hashable, Sendable {
  /// A directory, or NDJSON with the fields `key` and `value`.
  case automatic
  /// The values of a plain keyspace, one on each line.
  case values
  /// The only file of a directory keyspace.
  case file
  /// An archive, including its owners, set-id bits, privileged attributes and devices.
  case archive
}

extension PullRules {
  /// Checks that the keyspace suits the format, and asks the server for what the sink must know in advance.
  mutating func prepare(
    _ options: PullOptions, for keyspace: KeyspaceName, as assumption: KeyspaceAssumption,
    _ client: any PullClient
  ) async throws {
    let kind = assumption.kind
    func require(_ condition: Bool, _ otherwise: String) throws {
      if !condition { throw ClientFailure(.refused, otherwise) }
    }
    try require(options.keyField == nil || options.format == .values, "--key needs --values in a pull")
    try require(options.paths.isEmpty || kind == .directory, Exclusions.pathsNeedDirectory)
    switch options.format {
    case .automatic, .archive:
      isArchive = assumption.isArchive
      restoresPrivileged = options.format == .archive
      try require(
        isArchive || !restoresPrivileged, "\(keyspace) was not pushed with --archive: pull it without")
    case .file:
      try require(kind == .directory, "\(keyspace) holds entries, not a file: omit --file")
      try require(options.paths.isEmpty, "--path keeps the whole path: omit --file, or use `get PATH`")
      try require(exclusions.isEmpty, "--exclude has no meaning with --file")
      singleFile = try await client.onlyFile(in: keyspace)
    case .values:
      try require(kind == .plain, "\(keyspace) is a directory keyspace: omit --values")
      lines = .values(try await ValuesFormat.sample(keyspace, named: options.keyField, client))
    }
  }
}
