import ArgumentParser
import StreamDiffCore
import StreamDiffRepository
import StreamDiffService

extension Repo {
  struct Log: RepoSubcommand {
    static let configuration = Repo.command(
      "log",
      "List the versions, the newest first.",
      """
      SIZE is that of all keys and values. INDEX is the group's log index, for a backup. --json has each keyspace with its \
      complete root.
      """,
      examples: "log ./backups", "log https://cdn.example.com/site --trust sign.key.pub --limit 1 --json")

    @OptionGroup var repository: RepositoryReadOptions
    @Option(help: ArgumentHelp("List only the newest N versions.", valueName: "n")) var limit: Int?
    @OptionGroup var output: JSONOption

    func validate() throws {
      if let limit, limit < 1 { throw ValidationError("--limit \(limit): choose at least 1") }
    }

    func execute() async throws {
      let (catalog, listed) = try await list(try repository.openToRead())
      let retired: [UInt64] = catalog.head.retired.map(\.version.number).sorted()
      if output.json {
        let own: [(String, JSON)] = [
          ("versions", .array(listed.map(Self.json))), ("in_grace", .array(retired.map { .number($0) })),
          ("tags", .array(catalog.head.tags.map { .object($0.jsonMembers) })),
        ]
        Output.print(JSON.object(catalog.jsonMembers + own).text)
      } else {
        let header = ["VERSION", "TIME", "INDEX", "SIZE", "KEYSPACES", "MESSAGE"]
        let table =
          listed.isEmpty
          ? ["no versions yet"] : TextTable.lines([header] + listed.map(Self.row), right: [2, 3])
        Output.print(([catalog.headline] + table + catalog.head.tags.map(\.text)).joined(separator: "\n"))
        if !retired.isEmpty {
          Output.print(
            "removed, but readable with --at until the grace period ends: \(Repo.ranges(of: retired))")
        }
      }
      var (damaged, denial) = ([UInt64](), ObjectStoreError?.none)
      for (version, state) in listed.reversed() {
        if case .damaged = state { damaged.append(version.number) }
        if case .unavailable(let error) = state { denial = error }
      }
      guard damaged.isEmpty else {
        throw ClientFailure(
          .verification,
          "cannot read the manifest of \(Repo.ranges(of: damaged)); see `streamdiff repo verify`")
      }
      if let denial { throw denial }
    }

    /// Starts again if a manifest is missing and the head has changed, because a prune may have removed that version.
    private func list(_ repository: Repository) async throws
      -> (Catalog, [(RepositoryHead.Version, ManifestState)])
    {
      var catalog = try await repository.read()
      var attempts = 8
      while true {
        let versions = Array(catalog.head.versions.reversed().prefix(limit ?? .max))
        let manifests = try await catalog.manifestStates(of: versions)
        attempts -= 1
        guard attempts > 0, manifests.contains(where: { $0.manifest == nil }),
          let newer = try await repository.read(ifChangedSince: catalog)
        else { return (catalog, Array(zip(versions, manifests))) }
        catalog = newer
      }
    }

    private static func row(_ version: RepositoryHead.Version, _ state: ManifestState) -> [String] {
      let start = ["v\(version.number)", readable(timestamp: version.time)]
      if case .unavailable = state { return start + ["-", "-", "(unavailable)"] }
      guard let manifest = state.manifest else { return start + ["-", "-", "(damaged)"] }
      let names = manifest.listedKeyspaces.map(\.name.description)
      let shown =
        names.prefix(3).joined(separator: ",") + (names.count > 3 ? " and \(names.count - 3) more" : "")
      let bytes = manifest.listedKeyspaces.reduce(0) { $0 + $1.position.bytes }
      return start + [index(of: manifest).map { "\($0)" } ?? "-", readable(bytes: bytes), shown]
        + (manifest.userMessage.isEmpty ? [] : [printable(manifest.userMessage.utf8)])
        + manifest.gaps.warnings(about: "it")
    }

    private static func json(_ version: RepositoryHead.Version, _ state: ManifestState) -> JSON {
      let manifest = state.manifest
      let keyspaces = manifest?.listedKeyspaces.map {
        JSON.object(
          [
            ("name", .string($0.name.description)), ("root", .string($0.position.root.description)),
            ("entries", .number($0.position.entries)), ("bytes", .number($0.position.bytes)),
            ("layers", .number($0.layers.count)), ("patches", .number($0.patches.count)),
          ] + (manifest?[$0.name.deadlines]?.position.deadlinesJSON ?? []))
      }
      return .object([
        ("version", .number(version.number)), ("time", .string(readable(timestamp: version.time))),
        ("index", .optional(manifest.flatMap(index))),
        ("message", .optional(manifest?.userMessage)),
        ("keyspaces", keyspaces.map { .array($0) } ?? .null),
      ])
    }

    private static func index(of manifest: RepositoryManifest) -> UInt64? {
      if case .backup(let index, _) = manifest.origin { index.rawValue } else { nil }
    }
  }

  struct Verify: RepoSubcommand {
    static let configuration = Repo.command(
      "verify",
      "Check that every version can be restored.",
      """
      Reads every object of every version from the storage, checks each value against its hash, and computes each \
      keyspace's root. It changes nothing. Each line names what is damaged and the versions that it affects; the exit \
      code is then 3. It is also 3 if the latest version lacks data that its server could not read. An object that the \
      storage withholds, as in an archive, is unavailable and not damaged; the exit code is then 5.
      """,
      examples: "verify ./backups", "verify s3://backups/prod --trust sign.key.pub --quick")

    @OptionGroup var repository: RepositoryReadOptions
    @Flag(help: "Read only manifests and tables, and check that the other objects exist with the right size.")
    var quick = false
    @OptionGroup var output: JSONOption

    func execute() async throws {
      let (opened, meter) = (try repository.openToRead(), ScanMeter())
      let result = try await TerminalObserver(showsProgress: !output.json).show(.scan(meter)) {
        try await RepositoryCheck.run(on: opened, isQuick: quick, meter: meter)
      }
      Output.print(output.json ? json(result).text : text(result).joined(separator: "\n"))
      result.gaps.warn(about: "the latest version")
      if !result.damages.isEmpty { throw Exit.verification }
      _ = try await result.catalog.ledger()
      if !result.gaps.isEmpty { throw ClientFailure.verifiedIncomplete }
      guard let denial = result.unavailable.first?.denial else { return }
      throw ClientFailure(
        denial.clientFailure.kind,
        "the check is incomplete: verify again once the storage delivers the unavailable objects")
    }

    private func text(_ result: RepositoryCheck.Result) -> [String] {
      let versions = result.catalog.head.versions.map(\.number)
      var lines = [result.catalog.headline]
      for damage in result.damages + result.unavailable {
        let (state, effect) = (
          damage.denial == nil ? "damaged" : "unavailable",
          damage.isInPatch ? "a patch of " : damage.isInTaggedVersions ? "the tagged versions in " : ""
        )
        lines.append("\(state)  \(damage.detail); affects \(effect)\(Repo.ranges(of: damage.versions))")
      }
      lines.append(
        "\(quick ? "looked for" : "checked") \(Repo.count(result.objects, "object")) of "
          + "\(Repo.count(versions.count, "version")), \(readable(bytes: result.bytes)): "
          + (result.damages.isEmpty ? "no damage found" : Repo.count(result.damages.count, "damaged object"))
          + (result.unavailable.isEmpty
            ? "" : ", \(Repo.count(result.unavailable.count, "object")) unavailable"))
      guard !result.damages.isEmpty else { return lines }
      let lost = Set(result.damagedVersions)
      let usable = versions.filter { !lost.contains($0) }
      // Giving versions up is safe only when it is known which others are sound.
      guard result.unavailableVersions.isEmpty else {
        return lines + ["next: make the unavailable objects readable, and verify again"]
      }
      guard !lost.isEmpty else { return lines + ["restores need no patches, so all versions remain usable"] }
      let renewal =
        "write a sound version with `repo backup --full` (for pushed versions: delete the damaged objects, and push "
        + "with --delete-anyway), and then "
      return lines + [
        "unaffected: \(usable.isEmpty ? "none" : Repo.ranges(of: usable))",
        "next: put the objects back from a copy, or \(usable.last == versions.last ? "" : renewal)"
          + "remove the affected versions with `repo prune --forget`",
      ]
    }

    private func json(_ result: RepositoryCheck.Result) -> JSON {
      func json(_ damage: RepositoryCheck.Damage) -> JSON {
        .object([
          ("object", .optional(damage.object)), ("reason", .string(damage.detail)),
          ("patch", .bool(damage.isInPatch)), ("versions", .array(damage.versions.map { .number($0) })),
        ])
      }
      return .object(
        result.catalog.jsonMembers + [
          ("quick", .bool(quick)), ("versions", .number(result.catalog.head.versions.count)),
          ("objects", .number(result.objects)), ("bytes", .number(result.bytes)),
          ("damages", .array(result.damages.map(json))),
          ("damaged_versions", .array(result.damagedVersions.map { .number($0) })),
          ("unavailable", .array(result.unavailable.map(json))),
          ("unavailable_versions", .array(result.unavailableVersions.map { .number($0) })),
        ] + result.gaps.json)
    }
  }
}
