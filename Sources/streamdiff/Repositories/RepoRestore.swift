import ArgumentParser
import StreamDiffCore
import StreamDiffRepository
import StreamDiffService

extension Repo {
  struct Restore: RepoSubcommand {
    static let configuration = Repo.command(
      "restore",
      "Make a new data directory from a version.",
      "`serve` starts it as a new group of one, which `member add` can grow. Every root is checked, and no server accepts "
        + "the directory of a restore that failed or was killed. If the version lacks something that you asked for, the "
        + "rest is restored, and the exit code is 2. To restore one keyspace into a running group, use `streamdiff restore`, or for keys `pull --repo` and `push`.",
      examples: "restore s3://b/prod --data-dir ./restored --trust key.pub",
      "restore /mnt/repo --data-dir ./restored --at 2026-03-01T06:00")

    @OptionGroup var repository: RepositoryReadOptions
    @Option(help: ArgumentHelp("A directory that is missing or empty.", valueName: "dir")) var dataDir: String
    @Option(
      help: ArgumentHelp(
        "A version such as v12, or the last one up to a time (UTC by default). Default: all channels of published versions, or else stable or the latest.",
        valueName: "version|time"), transform: RepositoryHead.Selector.parse)
    var at: RepositoryHead.Selector?
    @OptionGroup var history: RestoreVersionsOption
    @OptionGroup var output: JSONOption

    func validate() throws { guard !dataDir.isEmpty else { throw ValidationError("--data-dir is empty") } }

    func execute() async throws {
      let opened = try repository.openToRead()
      let source = try await RepositoryRestoreSource(
        opened, at: at, needsVersions: history.versions, onlyContent: !history.versions)
      if let (names, previous) = await source.omittedKeyspaces() {
        Output.complain(
          "v\(source.version.version) lacks \(Repo.count(names.count, "keyspace")) that v\(previous) has "
            + "(\(names.map(\.description).joined(separator: ", "))): to restore that version, give --at v\(previous)"
        )
      }
      Allocator.reuseLargeBlocks()
      let meter = ScanMeter()
      let result = try await TerminalObserver(showsProgress: !output.json).show(.scan(meter)) {
        try await DirectoryRestore.run(source, into: dataDir, withVersions: history.versions, meter: meter)
      }
      report(source, from: opened, result)
      RestoreNotice.warnOfRevocations(since: source.manifest)
      let gaps = source.version.gaps.affectingRestore(withVersions: history.versions)
      if !gaps.isEmpty || history.versions && source.isIncomplete { throw Exit.partial }
    }

    private func report(
      _ source: RepositoryRestoreSource, from opened: Repository, _ result: DirectoryRestore.Result
    ) {
      let due = result.dueKeys
      let version = source.version
      let counts = opened.store.meter.counts
      let unversioned = source.versionedKeyspaces.filter { result.versions[$0] == nil }
      let tags = BackupVersionsOutput(histories: source.histories, restored: result.versions)
      tags.warnAfterRestore(
        of: source.versionedKeyspaces, into: result.manifest, withVersions: history.versions)
      for (name, symptom) in source.unreadableTags.sorted(by: { $0.key < $1.key }) {
        Output.complain("the tags of keyspace \(name) cannot be restored, because \(symptom)")
      }
      result.manifest.warnOfUnfinishedPushes(in: "v\(version.version)")
      version.gaps.warn(about: "backup v\(version.version)")
      guard !output.json else {
        let own: [(String, JSON)] =
          [
            ("version", .number(version.version)), ("requests", .number(counts.requests)),
            ("bytes_received", .number(counts.bytesRead)),
            ("no_longer_versioned", .array(unversioned.map { .string($0.description) })),
          ] + version.gaps.json
        return Output.print(
          JSON.object(result.manifest.json + own + tags.json + result.manifest.json(ofDueKeys: due)).text)
      }
      Output.print(
        result.manifest.text(
          "restored \(PathText.display(dataDir)) from v\(version.version) of \(readable(timestamp: version.time)): "
            + "fetched \(readable(bytes: counts.bytesRead)) in \(counts.requests) requests"))
      if let line = result.manifest.text(ofDueKeys: due) { Output.print(line) }
      for line in source.versionedKeyspaces.compactMap(tags.text(ofRestored:)) { Output.print(line) }
      for name in unversioned {
        let last: LastVersion = source.lastVersions[name] ?? .unknown
        Output.print(
          "keyspace \(name) has only one version, and is not versioned until the next `push --atomic`; "
            + (last.isKnown
              ? "its numbers then continue far above v\(last.number)"
              : "its numbers then begin again at v1, because the backup does not record them"))
      }
      guard case .backup = version.origin else { return }
      Output.print(
        "this is a new group: to continue its backups in this repository, add --after-restore to the next `repo backup`"
      )
    }
  }
}

extension RepositoryHead.Selector {
  static func parse(_ text: String) throws -> Self {
    if text == VersionChoice.newestName { return .latest }
    guard let selector = Self(text) ?? VersionTag(text).map(Self.tag) else {
      throw ValidationError(
        "a repository's version is a number such as v12, a tag, @newest, or a time such as 2026-03-01T06:00")
    }
    return selector
  }
}
