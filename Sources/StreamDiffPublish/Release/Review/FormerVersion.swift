import StreamDiffCore

/// Reads what the review must know of the version that a release replaces.
///
/// It asks only about the paths that the `SourceFacts` single out. It compares the whole source only if that has shrunk, or
/// to learn whether a path that looks new was renamed.
struct FormerVersion {
  /// The number of changed files that are examined for lost content.
  private static let reducedFiles: Int = 32

  let version: VersionLog.Version
  let source: DirectorySource
  let attempt: PushAttempt
  let versions: ReleaseVersions
  let early: EarlyRecords

  /// One of the version's own files.
  /// - Returns: `nil` if the version lacks it, or the source has the same file.
  func replacedFile(_ path: [UInt8], limit: Int) async throws -> [UInt8]? {
    guard !version.isUnusable, let record = try await records(of: [path])[path],
      record.content != source.record(of: path)?.content
    else { return nil }
    return try await versions.versions.content(of: path, record, in: version, limit: limit)
  }

  /// The patterns of the version's own ignore file. They stand in for `keptBack` if the version does not remember that, as
  /// one from an older publisher or server.
  /// - Returns: none if the source has the same file.
  func ignoredPatterns() async throws -> [String] {
    let bytes = try await replacedFile(WalkSurvey.ignoreFile, limit: ExcludeFile.maximumBytes)
    return (try? ExcludeFile.patterns(in: bytes ?? [])) ?? []
  }

  func facts(about facts: SourceFacts, allowing allowed: Set<Danger>) async throws -> FormerFacts {
    var paths = facts.suspects(allowing: allowed)
    // Unlike `keptBack`, an ignore file may name files that its version has.
    if version.keptBack.isEmpty { paths += facts.keptBack.paths }
    let needsPage = facts.indexPage != .present && !allowed.contains(.noIndex)
    var known = try await records(of: paths + (needsPage ? [SourceFacts.indexPage] : []))
    var former = FormerFacts(of: version)
    if needsPage {
      former.indexPage = try await SourceFacts.IndexPage { [known] path in
        path == SourceFacts.indexPage ? known[path] : try await records(of: [path])[path]
      }
    }
    let missing = Set(facts.secrets + facts.pointers).intersection(paths).filter { known[$0] == nil }
    let hasShrunk =
      ReleaseReview.mayHaveShrunk(to: source.tree.bytes, from: version) && !allowed.contains(.shrunk)
    var oldNames: [[UInt8]: [UInt8]] = [:]
    if !missing.isEmpty || hasShrunk || facts.isHollow {
      let difference = try await versions.compare(attempt, with: .version(version), isGuarded: false).files
      for path in missing { oldNames[path] = difference.oldNames[path] }
      let reduced = difference.mostReduced(limit: Self.reducedFiles)
      known.merge(try await records(of: reduced + Array(oldNames.values))) { first, _ in first }
      paths += reduced
    }
    let secrets = allowed.contains(.secrets) ? [] : Set(facts.secrets)
    for path in Set(paths) where !DirectoryKey.isDirectory(path) {
      let name = oldNames[path] ?? path
      guard let before = known[name], let after = source.record(of: path) else { continue }
      var file = Self.file(before, at: name, becoming: after, among: known)
      if secrets.contains(path) {
        file.isSecret = file.hasSameContent ? true : try await isSecret(before, at: name)
      }
      former.files[path] = file
    }
    return former
  }

  private static func file(
    _ before: DirectoryRecord, at path: [UInt8], becoming after: DirectoryRecord,
    among known: [[UInt8]: DirectoryRecord]
  ) -> FormerFacts.File {
    var file = FormerFacts.File(size: before.size)
    // A link to a file has not lost that file's content.
    file.newSize = if case .link = after.content { before.size } else { after.size }
    file.hasSameContent = before.content == after.content
    file.isExecutable = before.size > 0 && FileModes.isExecutable(before.mode)
    let directories = BytePath(path).parents.compactMap { known[$0]?.mode }
    file.isPrivate = FileModes.isPrivate(file: before.mode) || directories.contains(where: FileModes.isClosed)
    return file
  }

  private func isSecret(_ record: DirectoryRecord, at path: [UInt8]) async throws -> Bool {
    if SecretFile.sign(of: path, size: record.size) == .name { return true }
    let bytes = try await versions.versions.content(
      of: path, record, in: version, limit: SecretContent.maximumBytes)
    return bytes.map { SecretFile.holdsSecret($0, at: path) } ?? false
  }

  /// Takes the records from the base of the patch if that is a copy of the version, and otherwise from the early answers.
  /// - Returns: those of the paths that the version has.
  private func records(of paths: [[UInt8]]) async throws -> [[UInt8]: DirectoryRecord] {
    guard !paths.isEmpty else { return [:] }
    let sorted = Set(paths).sorted { KeyOrder.precedes($0, $1) }
    if let copy = attempt.options.base?.content, copy.tree.root == version.root {
      let found = await FileThreads.run {
        try? copy.directoryRecords(of: sorted.filter { try copy.hasRecord(of: $0) })
      }
      if let found { return found }
    }
    var records: [[UInt8]: DirectoryRecord] = [:]
    var unanswered: [[UInt8]] = []
    for path in sorted {
      guard let entry = await early.entry(of: path, in: version) else {
        unanswered.append(path)
        continue
      }
      records[path] = try entry.value.map { try DirectoryRecord(decoding: $0, path: path) }
    }
    guard !unanswered.isEmpty else { return records }
    return records.merging(try await versions.versions.records(of: unanswered, in: version)) { first, _ in
      first
    }
  }
}
