import ArgumentParser
import StreamDiffCore
import StreamDiffRepository
import StreamDiffService

extension Repo {
  struct Rekey: RepoSubcommand {
    static let configuration = Repo.command(
      "rekey",
      "Replace the key that signs a repository.",
      """
      Give the present public key with --trust, and the new private key with --sign-key. The command verifies every \
      version, shows the root of each channel, and signs all versions anew. It replaces the head last, so you can \
      repeat it after an interruption. If the present key was stolen, check the roots with --dry-run first.

      Readers whose --trust lists the new key after the present one follow without a download, and never accept the \
      present key again. Other readers stop until you give them the new key. The command refuses a key that has signed \
      the repository before.
      """,
      examples: "rekey s3://releases/site --trust sign.key.pub --sign-key spare.key")

    @OptionGroup var repository: RepositoryOptions
    @Option(
      help: ArgumentHelp(
        "Leave out this version. Its channels go back to an older one. Repeatable.",
        valueName: "v7|v7-v90"),
      transform: Prune.numbers)
    var forget: [ClosedRange<UInt64>] = []
    @Flag(help: "Only verify the repository, and show the roots.") var dryRun: Bool = false
    @OptionGroup var output: JSONOption

    func validate() throws { _ = try keyArguments() }

    private func keyArguments() throws -> (present: String, new: String) {
      guard let present = repository.keys.reading.trust, let new = repository.keys.signKey else {
        throw ValidationError(
          "give the present public key with --trust, and the new private key with --sign-key")
      }
      return (present, new)
    }

    func execute() async throws {
      let (present, new) = try keyArguments()
      let reading = repository.keys.reading
      let keys = try RepositoryKeys(
        replacing: present, bySignKeyFile: new, encryptKeyFile: reading.encryptKey)
      let opened = try reading.open(repository.url, with: keys, caching: .keepingLifetime)
      let target = try opened.writable().limited(to: repository.rateMax)
      let (forgotten, meter) = (Set(forget.joined()), ScanMeter())
      let replacement = try await TerminalObserver(showsProgress: !output.json).show(.scan(meter)) {
        try await KeyReplacement(of: target, forgetting: forgotten, meter: meter)
      }
      if !output.json { Output.print(roots(of: replacement).joined(separator: "\n")) }
      for warning in replacement.warnings { Output.complain("warning: \(warning)") }
      let hasChanged = dryRun ? false : try await replacement.write()
      Output.print(
        output.json
          ? json(replacement, hasChanged: hasChanged).text
          : conclusion(of: replacement, hasChanged: hasChanged))
    }

    private func roots(of replacement: KeyReplacement) -> [String] {
      var rows = [["CHANNEL", "VERSION", "TIME", "KEYSPACE", "ROOT"]]
      for channel in replacement.channels {
        let start = [channel.name, "v\(channel.version.number)", readable(timestamp: channel.version.time)]
        rows += channel.roots.map { start + ["\($0.keyspace)", "\($0.root)"] }
      }
      return [replacement.catalog.headline] + TextTable.lines(rows, right: [])
    }

    private func conclusion(of replacement: KeyReplacement, hasChanged: Bool) -> String {
      guard !replacement.isDone else {
        return "the repository has this key already: \(hasChanged ? "updated its ledger" : "nothing changed")"
      }
      let versions = Repo.count(replacement.catalog.head.versions.count, "version")
      return "\(dryRun ? "would sign" : "signed") \(versions) with \(replacement.key)"
    }

    private func json(_ replacement: KeyReplacement, hasChanged: Bool) -> JSON {
      let channels: [JSON] = replacement.channels.map { channel in
        let roots: [(String, JSON)] = channel.roots.map { ("\($0.keyspace)", .string($0.root.description)) }
        return .object([
          ("channel", .string(channel.name)), ("version", .number(channel.version.number)),
          ("roots", .object(roots)),
        ])
      }
      let catalog = replacement.catalog
      return .object([
        ("dry_run", .bool(dryRun)), ("changed", .bool(hasChanged)),
        ("previous_signer", .optional(catalog.signer?.description)),
        ("signer", .string(replacement.key.description)),
        ("versions", .array(catalog.head.versions.map { .number($0.number) })),
        ("channels", .array(channels)), ("warnings", .array(replacement.warnings.map(JSON.string))),
      ])
    }
  }
}
