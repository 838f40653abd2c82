import StreamDiffCore

/// Finds what the ignore file of the former version would have kept out of a source that has none.
struct FormerIgnoreFile: Sendable {
  /// What the server has said about the file in its newest version.
  private typealias Answer = (version: UInt64?, exists: Bool)

  /// The most paths of which the former version is asked whether it has them.
  private static let askedPaths: Int = 64

  private let early: Task<Answer?, Never>?

  /// Asks about the newest version at once. That is usually the channel's, so the review then needs no further round trip.
  /// - Parameter client: `nil` for a repository, and for a source that is not on disk.
  init(for path: String, of keyspace: KeyspaceName, asking client: StreamDiffClient?) {
    guard let client, !PathText.isFile(path), !PathText.exists("\(path)/\(SourceFacts.ignoreFile)")
    else {
      early = nil
      return
    }
    early = Task {
      let entry = try? await client.get(DirectoryKey.record(SourceSurvey.ignoreFile), in: keyspace)
      return entry.map { ($0.version, $0.value != nil) }
    }
  }

  func abandon() { early?.cancel() }

  /// - Returns: `nil` unless the source lacks the file, and the version has one that can be used.
  func loss(in source: DirectorySource, after version: VersionLog.Version, _ versions: any RetainedVersions)
    async throws -> SourceFacts.LostIgnoreFile?
  {
    let name = SourceSurvey.ignoreFile
    guard source.location.file == nil, source.record(of: name) == nil, !source.excluded.contains(name) else {
      return nil
    }
    if let answer = await early?.value, answer.version == version.number, !answer.exists { return nil }
    guard
      case .file(0, let size, let pieces)? = try await versions.records(of: [name], in: version)[name]?
        .content,
      size <= ExcludeFile.maximumBytes
    else { return nil }
    let values = try await versions.values(
      of: pieces.map { DirectoryKey.piece(name, $0.digest) }, in: version)
    guard let exclusions = try? Exclusions(ExcludeFile.patterns(in: Array(values.joined()))) else {
      return nil
    }
    let matched = await FileThreads.run {
      source.content.entries.filter { $0.kind != .directory && exclusions.contains($0.path) }.map(\.path)
    }
    // The version may contain paths that its own ignore file matches.
    let asked = Array(matched.prefix(Self.askedPaths))
    let shipped = asked.isEmpty ? [:] : try await versions.records(of: asked, in: version)
    let added = matched.filter { shipped[$0] == nil }
    return SourceFacts.LostIgnoreFile(
      paths: Array(added.prefix(ReleaseFinding.maximumPaths)), count: added.count)
  }
}
