import ArgumentParser
import Glibc
import StreamDiffCore
import StreamDiffRepository
import StreamDiffService

extension Repo {
  struct Prune: RepoSubcommand {
    static let configuration = Repo.command(
      "prune",
      "Remove old versions, and delete the objects that none needs.",
      """
      A version stays if any --keep option keeps it; without one, all stay and only leftovers are deleted. The newest \
      version always stays, as do each tag's current and previous versions. For each keyspace, the last version that \
      has it stays, and so does the last one in which it has entries. If a keyspace loses more than half of its \
      entries, the backup before that loss stays for 7 days. Days, weeks, months and years are those of UTC. \
      Where an option keeps N versions, those that `stable` never named give way first.

      The objects of a removed version are deleted by the first prune after --grace. Prune is safe beside readers and writers, \
      but removing a version makes a running upload start again: give the --keep options to `repo backup --follow` instead.

      Later versions build on the objects of removed ones, so deleted content can stay in the storage. --repack removes it.
      """,
      examples: "prune ./backups --keep-within 1d --keep-daily 30 --dry-run",
      "prune s3://backups/prod --keep-within 7d --sign-key sign.key")

    @OptionGroup var repository: RepositoryOptions
    @OptionGroup(title: "Retention") var retention: RetentionOptions
    @Option(
      help: ArgumentHelp(
        "Remove this version at once, even if it is damaged or the last with a keyspace. Repeatable.",
        valueName: "v7|v7-v90"), transform: Self.numbers)
    var forget: [ClosedRange<UInt64>] = []
    @Flag(help: "Erase the content of removed versions. This uploads data again, and ends all grace periods.")
    var repack = false
    @Flag(help: "Only report what would be removed and deleted.") var dryRun = false
    @OptionGroup var head: HeadAgeOption
    @OptionGroup var output: JSONOption

    func execute() async throws {
      var policy = retention.rules
      policy.forgottenVersions = Set(forget.joined())
      if repack { policy.grace = 0 }
      let target = try repository.openToWrite(caching: HeadCaching(lifetime: head.headMaxAge?.duration))
      var result = try await Pruner(policy).prune(target.read(), now: UInt64(time(nil)), isDryRun: dryRun)
      if let warning = result.warning { Output.complain(warning) }
      let repacked: Int? = repack && !dryRun ? try await repack(target, after: &result) : nil
      if output.json { return Output.print(result.json(isDryRun: dryRun, repacked: repacked).text) }
      let lines = result.table + (repacked.map { ["repacked \(Repo.count($0, "version"))"] } ?? [])
      Output.print((lines + result.text(isDryRun: dryRun)).joined(separator: "\n"))
    }

    /// - Returns: the number of versions that were written again.
    private func repack(_ target: Repository, after result: inout PruneResult) async throws -> Int {
      let count: Int = try await Repacker(target) { Output.complain($0) }.run()
      var cleanup = RetentionPolicy()
      cleanup.grace = 0
      let second = try await Pruner(cleanup).prune(target.read(), now: UInt64(time(nil)))
      result.deletedObjects += second.deletedObjects
      result.deletedBytes += second.deletedBytes
      (result.deadBytes, result.hasRunningUpload) = (second.deadBytes, second.hasRunningUpload)
      return count
    }

    /// Three years of a version every 10 seconds.
    private static let longestRange: UInt64 = 10_000_000

    static func numbers(_ text: String) throws -> ClosedRange<UInt64> {
      let ends = text.split(separator: "-", maxSplits: 1, omittingEmptySubsequences: false).map {
        RepositoryHead.Selector(String($0))
      }
      guard case .number(let first)?? = ends.first, case .number(let last)?? = ends.last, first <= last,
        last - first < longestRange
      else {
        throw ValidationError("give a version such as v12, or up to \(longestRange) versions such as v12-v40")
      }
      return first...last
    }
  }
}

/// The `--keep` options of `repo prune` and `repo backup`.
struct RetentionOptions: ParsableArguments {
  @Option(help: ArgumentHelp("Keep the newest N versions.", valueName: "n")) var keepLast: Int?
  @Option(help: Self.help("hours")) var keepHourly: Int?
  @Option(help: Self.help("days")) var keepDaily: Int?
  @Option(help: Self.help("weeks")) var keepWeekly: Int?
  @Option(help: Self.help("months")) var keepMonthly: Int?
  @Option(help: Self.help("years")) var keepYearly: Int?
  @Option(
    help: ArgumentHelp(
      "Keep every version that was current within this time before the newest.", valueName: "36h|7d"))
  var keepWithin: TimeSpan?
  @Option(help: ArgumentHelp("How long readers can still finish a removed version.", valueName: "time"))
  var grace = TimeSpan(.seconds(RetentionPolicy().grace))
  @Option(
    help: ArgumentHelp(
      "Allow removal of the last version that has this keyspace. Repeatable.", valueName: "name"))
  var forgetKeyspace: [String] = []

  private static func help(_ periods: String) -> ArgumentHelp {
    ArgumentHelp("Keep the newest version of each of the last N \(periods) that have one.", valueName: "n")
  }

  private var periods: [RetentionPolicy.Period: Int] {
    [.hourly: keepHourly, .daily: keepDaily, .weekly: keepWeekly, .monthly: keepMonthly, .yearly: keepYearly]
      .compactMapValues(\.self)
  }

  func validate() throws {
    let counts = [keepLast].compactMap(\.self) + periods.values
    guard counts.allSatisfy({ $0 >= 0 }) else { throw ValidationError("a --keep option cannot be negative") }
    guard counts.isEmpty || rules.hasRules else {
      throw ValidationError("these --keep options keep nothing; --keep-last 1 keeps only the newest version")
    }
    guard forgetKeyspace.isEmpty || rules.hasRules else {
      throw ValidationError("--forget-keyspace needs a --keep option")
    }
    if let name = forgetKeyspace.first(where: { $0.isEmpty || KeyspaceName($0) == nil }) {
      throw ValidationError("--forget-keyspace: '\(printable(name.utf8))' is not a keyspace name")
    }
  }

  var rules: RetentionPolicy {
    var policy = RetentionPolicy()
    policy.last = keepLast ?? 0
    policy.periods = periods
    policy.within = keepWithin.map { UInt64($0.duration.components.seconds) }
    policy.grace = UInt64(grace.duration.components.seconds)
    policy.forgottenKeyspaces = Set(forgetKeyspace.compactMap { KeyspaceName($0) })
    return policy
  }

  /// `nil` without a `--keep` option.
  var policy: RetentionPolicy? { rules.hasRules ? rules : nil }
}

extension PruneResult {
  var text: [String] { text(isDryRun: false) }
  var json: JSON { json(isDryRun: false) }

  /// The versions that stay, and why. Empty without a policy.
  fileprivate var table: [String] {
    guard !kept.isEmpty, !kept.contains(where: { $0.reasons == [.unrestricted] }) else { return [] }
    let rows = kept.reversed().map { version, reasons in
      [
        "v\(version.number)", readable(timestamp: version.time),
        reasons.map(\.description).joined(separator: ", "),
      ]
    }
    return TextTable.lines([["KEEP", "TIME", "REASON"]] + rows)
  }

  fileprivate func text(isDryRun: Bool) -> [String] {
    let names = removed.isEmpty ? "" : " (\(Repo.ranges(of: removed.map(\.number))))"
    var lines = [
      "\(isDryRun ? "would remove" : "removed") \(Repo.count(removed.count, "version"))\(names), "
        + "\(isDryRun ? "keep" : "kept") \(kept.count)",
      "\(isDryRun ? "would delete" : "deleted") \(Repo.count(deletedObjects, "object")), \(readable(bytes: deletedBytes))",
    ]
    if !retired.isEmpty {
      lines.append(
        "the objects of \(Repo.count(retired.count, "removed version")) stay until a prune after the grace period"
      )
    }
    for (version, reasons) in kept {
      for case .lastWith(let keyspace) in reasons {
        lines.append(
          "v\(version.number) stays as the last version with keyspace \(keyspace); --forget-keyspace \(keyspace) lets it go"
        )
      }
      for case .lastWithEntries(let keyspace) in reasons {
        lines.append(
          "v\(version.number) stays as the last version with entries in \(keyspace); --forget-keyspace \(keyspace) lets it go"
        )
      }
    }
    for (version, reasons) in kept {
      for case .beforeLoss(let keyspace) in reasons {
        lines.append(
          "v\(version.number) stays for 7 days as the version before a loss in \(keyspace); --forget v\(version.number) removes it"
        )
      }
    }
    let doubtful = kept.filter { $0.reasons == [.rebuilt] }.map(\.version.number)
    if !doubtful.isEmpty {
      lines.append(
        "kept \(Repo.ranges(of: doubtful)), which may have had tags before `repo rebuild`: set the tags again, or use --forget"
      )
    }
    if hasRunningUpload { lines.append("kept the objects of an upload that is still running") }
    if let deadBytes, deadBytes > 0 {
      lines.append(
        "the remaining objects hold \(readable(bytes: deadBytes)) that no listed version has; --repack removes that"
      )
    }
    if foreignObjects > 0 {
      lines.append("ignored \(Repo.count(foreignObjects, "file")) that the repository does not own")
    }
    return lines
  }

  fileprivate func json(isDryRun: Bool, repacked: Int? = nil) -> JSON {
    let kept = kept.map { version, reasons in
      JSON.object([
        ("version", .number(version.number)), ("reasons", .array(reasons.map { .string($0.description) })),
      ])
    }
    return .object([
      ("dry_run", .bool(isDryRun)), ("kept", .array(kept)),
      ("removed", .array(removed.map { .number($0.number) })),
      ("in_grace", .array(retired.map { .number($0.version.number) })),
      ("objects_deleted", .number(deletedObjects)),
      ("bytes_deleted", .number(deletedBytes)), ("foreign_objects", .number(foreignObjects)),
      ("dead_bytes", .optional(deadBytes)), ("repacked", .number(repacked ?? 0)),
    ])
  }
}
