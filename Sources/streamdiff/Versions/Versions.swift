import ArgumentParser
import StreamDiffCore
import StreamDiffService

struct Versions: AsyncParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "version",
    abstract: "List, compare, tag and revert the versions of a keyspace.",
    discussion: """
      Examples:
        streamdiff version log site
        streamdiff version diff site v11 v12
        streamdiff version revert v11 --in prices
        streamdiff version tag v12 stable --move --in site

      Each `publish` or `push --atomic` creates a version. Name one by its number, as in v12, or by a tag; `pull`, \
      `get`, `scan` and `verify` read it with --at. Without a subcommand, this prints the version of the program.

      \(Exit.table)
      """,
    subcommands: [
      Log.self, Diff.self, Revert.self, Tag.self, Moves.self, Untag.self, Discard.self,
      Keep.self,
    ])

  static var nameHelp: ArgumentHelp {
    ArgumentHelp(
      "The keyspace, in place of --keyspace. The command then finds its token as `publish` does.",
      valueName: "name")
  }

  func run() { Output.print(StreamDiff.version) }

  static func command(
    _ name: String, _ abstract: String, _ details: String, example: String, forms: [String] = []
  )
    -> CommandConfiguration
  {
    let usage = forms.map { "streamdiff version \(name) [<options>] \($0)" }.joined(separator: "\n")
    return CommandConfiguration(
      commandName: name, abstract: abstract, usage: forms.isEmpty ? nil : usage,
      discussion: "\(details)\n\nExample:\n  streamdiff version \(example)\n\n\(Exit.table)")
  }

  struct Log: VersionSubcommand {
    private static let sizeNote =
      "SIZE includes the files' names, modes and digests; `publish` counts only their content."

    static let configuration = command(
      "log",
      "List the retained versions, the newest first.",
      "\(sizeNote) RETAINED is the size of the replaced entries that are kept for a version. A tag in parentheses marks the version "
        + "that it named before its last move. NOTE marks the versions that a channel has withdrawn, and its last dropped "
        + "candidate. --json has the complete roots.",
      example: "log site")

    @Argument(help: Versions.nameHelp) var name: String?
    @OptionGroup var server: ServerOptions
    @OptionGroup var keyspace: KeyspaceOptions
    @OptionGroup var named: NameOption
    @OptionGroup var reading: ConsistencyOptions

    var consistency: Consistency { reading.consistency }
    var nameOperand: String? { name }

    func execute(_ versions: KeyspaceVersions, on connection: Connection) async throws {
      let log = try await versions.countedLog()
      let tags = log.versions.flatMap(\.tagsWithoutMarks).prefix(ChannelOverview.inspectedTags)
      let positions = try await versions.positions(of: tags.compactMap { VersionTag($0) })
      let remarks = log.versions.map { version in positions.compactMap { $0.remark(on: version) } }
      let discard = connection.worded("`streamdiff version discard`")
      print(log.json(with: remarks), or: log.lines(with: remarks, discard: discard).joined(separator: "\n"))
      if log.kind == .directory, !server.json, Output.isTerminal { Output.note(Self.sizeNote + "\n") }
    }
  }

  struct Diff: VersionSubcommand {
    static let configuration = command(
      "diff",
      "List the files or keys that differ between two versions.",
      "Each line says whether a path or key was added, changed or deleted on the way from FROM to TO. NAME needs both "
        + "versions; without it, TO is the newest version by default.",
      example: "diff site v11 v12", forms: ["<name> <from> <to>", "<from> [<to>]"])

    @OptionGroup var server: ServerOptions
    @OptionGroup var keyspace: KeyspaceOptions
    @OptionGroup var named: NameOption
    @OptionGroup var reading: ConsistencyOptions
    @Argument(help: Versions.nameHelp) var first: String
    @Argument(help: ArgumentHelp("A version, such as v11, or a tag.", valueName: "from")) var second: String?
    @Argument(help: ArgumentHelp("Another version.", valueName: "to")) var third: String?

    var consistency: Consistency { reading.consistency }
    var nameOperand: String? { third == nil ? nil : first }
    private var from: String { third == nil ? first : second ?? first }
    private var to: String? { third ?? second }

    func validate() throws {
      try check(version: from)
      if let to { try check(version: to) }
    }

    func execute(_ versions: KeyspaceVersions, on connection: Connection) async throws {
      var listing = DiffListing(keyspace: keyspace.name, isJSON: server.json)
      try await versions.diff(from: from, to: to) { listing.add($0) }
      listing.finish()
    }
  }

  struct Revert: VersionSubcommand {
    static let configuration = command(
      "revert",
      "Publish the content of an earlier version as a new version.",
      "No content crosses the network, and no channel moves. If the keyspace has the channel stable, the command exits with 5: use `rollback`.",
      example: "revert v11 --message 'v12 has wrong prices' --in prices")

    @OptionGroup var server: ServerOptions
    @OptionGroup var keyspace: KeyspaceOptions
    @OptionGroup var named: NameOption
    @Argument(help: "A version, such as v11, or a tag.") var target: String
    @Option(help: ArgumentHelp("Exit with 5 unless the newest version has this root.", valueName: "hex"))
    var ifRoot: String?
    @Option(help: ArgumentHelp("Describe the new version.", valueName: "text")) var message: String?

    func validate() throws {
      try check(version: target)
      if let ifRoot, Digest(hex: ifRoot) == nil {
        throw ValidationError("--if-root: a root has 64 hexadecimal digits; see `version log --json`")
      }
    }

    func execute(_ versions: KeyspaceVersions, on connection: Connection) async throws {
      let log: VersionLog = try await versions.log()
      guard log.defaultVersion != .stable else {
        let version: String = target == VersionChoice.newestName ? log.head?.name ?? target : target
        let rollback: String = connection.hint(verb: ["rollback", "\(keyspace.name)", "--to", version])
        throw ClientFailure(
          .refused,
          "nothing was reverted, because readers of \(keyspace.name) get stable, which a revert does not move: run `\(rollback)`"
        )
      }
      let (head, isNew) = try await versions.publish(
        target, ifRoot: ifRoot.flatMap { Digest(hex: $0) },
        message: VersionNote.fitting(message: message ?? "", warn: Output.complain))
      let text =
        isNew
        ? "reverted \(keyspace.name) to \(target): published \(head.name)"
        : "\(keyspace.name) has the content of \(target) already: \(head.name) stays the newest version"
      print(head.json + [("new_version", .bool(isNew))], or: "\(text), root \(head.root)")
      if let warning = head.warning { Output.complain(warning) }
    }
  }

  struct Tag: VersionSubcommand {
    static let configuration = command(
      "tag",
      "Name a version, or move a tag to it.",
      "A tagged version is retained until its tags are removed. With --move, the version that loses the tag is retained "
        + "until the next move, and the machines on that channel deploy the new one. Moving needs the role operator. "
        + "Content that was withdrawn from the tag exits with 5.",
      example: "tag v12 stable --move --if-version v11 --in site")

    @OptionGroup var server: ServerOptions
    @OptionGroup var keyspace: KeyspaceOptions
    @OptionGroup var named: NameOption
    @Argument(help: "A version, such as v12, or a tag.") var target: String
    @Argument(help: "The new tag. It must not look like a number or a version.") var name: String
    @Flag(help: "Take the tag from the version that has it, in one step.") var move = false
    @OptionGroup var moving: MoveOptions
    @OptionGroup var withdrawn: WithdrawnOption

    func validate() throws {
      if !move, moving.condition.ifVersion != nil || moving.message != nil {
        throw ValidationError("--if-version and --message need --move")
      }
      try check(version: target)
      try check(tag: name)
    }

    func execute(_ versions: KeyspaceVersions, on connection: Connection) async throws {
      if move { return try await moveTag(in: versions) }
      let tagged = try await versions.tag(target, as: name, allowing: withdrawn.allowed)
      print(tagged.json, or: "tagged \(tagged.name) of \(keyspace.name) as \(name)")
    }
  }

  struct Untag: VersionSubcommand {
    static let configuration = command(
      "untag",
      "Remove tags or channels.",
      "A tag's version, and its previous one, are forgotten unless `keep` or another tag retains them. Several tags need "
        + "NAME. For stable, it names the machines that follow, and asks first; a token from `invite --publish` cannot "
        + "remove it. Works below the disk floor.",
      example: "untag site pr-41 pr-42", forms: ["<name> <tag> ...", "<tag>"])

    @OptionGroup var server: ServerOptions
    @OptionGroup var keyspace: KeyspaceOptions
    @OptionGroup var named: NameOption
    @Argument(help: Versions.nameHelp) var first: String
    @Argument(help: ArgumentHelp("The tags or channels.", valueName: "tag")) var others: [String] = []
    @Flag(help: "Skip tags that do not exist, even if the keyspace does not.") var ifExists = false
    @OptionGroup var consent: RemovalConsent

    var nameOperand: String? { others.isEmpty ? nil : first }
    private var names: [String] { others.isEmpty ? [first] : others }

    func validate() throws { try names.forEach(check(tag:)) }

    func execute(_ versions: KeyspaceVersions, on connection: Connection) async throws {
      var log = VersionLog()
      var missing: [String] = []
      if ifExists || names.count > 1 {
        log = try await history(of: versions)
        missing = names.filter { name in !log.versions.contains { $0.tags.contains(name) } }
      }
      if !ifExists, let name = missing.first {
        // A mistyped name removes nothing, so that the command can be repeated.
        throw ClientFailure(.failed, "nothing was removed, because \(keyspace.name) has no tag \(name)")
          .with(.listVersions)
      }
      let present: [String] = names.filter { !missing.contains($0) }
      let stable = VersionTag.stable.description
      if present.contains(stable) { try await confirmRemovalOfStable(versions) }
      // The server may refuse `stable`, so it goes first.
      let others: [String] = Set(present).subtracting([stable]).sorted()
      for name in present.contains(stable) ? [stable] + others : others {
        log = try await remove(name, from: versions)
      }
      var report: [String] = []
      if !missing.isEmpty {
        report.append("\(keyspace.name) has no tag \(missing.joined(separator: " or "))")
      }
      if !present.isEmpty {
        let removed = "the tag\(present.count > 1 ? "s" : "") \(present.joined(separator: ", "))"
        report.append("removed \(removed) from \(keyspace.name); \(log.summary)")
      }
      print(log.json, or: report.joined(separator: "; "))
    }

    /// With `--if-exists`, a keyspace that is missing or has no versions has an empty history.
    private func history(of versions: KeyspaceVersions) async throws -> VersionLog {
      do { return try await versions.log() } catch {
        guard ifExists, error.missingKeyspace != nil || error.isNotVersioned else { throw error }
        return VersionLog()
      }
    }

    /// With `--if-exists`, another command may remove the tag first.
    private func remove(_ name: String, from versions: KeyspaceVersions) async throws -> VersionLog {
      do { return try await versions.untag(name) } catch {
        guard ifExists, error.kind == .failed else { throw error }
        let log = try await history(of: versions)
        if log.versions.contains(where: { $0.tags.contains(name) }) { throw error }
        return log
      }
    }

    private func confirmRemovalOfStable(_ versions: KeyspaceVersions) async throws {
      // Fails if there is no such channel.
      _ = try await versions.log(ofTag: VersionTag.stable.description)
      let channel = ChannelSelection(keyspace: keyspace.name, channel: .stable)
      let followers = await RemovalConsent.followers(of: channel, in: versions.rollout)
      try consent.require(to: "remove the channel \(channel.name)", consequence: followers)
    }
  }

  struct Discard: VersionSubcommand {
    static let configuration = command(
      "discard",
      "Remove the unpublished changes of a failed push.",
      "Published versions stay. The next push sends those changes again. Works below the disk floor.",
      example: "discard --in site")

    @OptionGroup var server: ServerOptions
    @OptionGroup var keyspace: KeyspaceOptions
    @OptionGroup var named: NameOption

    func execute(_ versions: KeyspaceVersions, on connection: Connection) async throws {
      let hadDraft = try await versions.discard()
      print(
        [("discarded", .bool(hadDraft))],
        or: hadDraft ? "discarded the draft of \(keyspace.name)" : "\(keyspace.name) has no draft")
    }
  }

  struct Keep: VersionSubcommand {
    static let configuration = command(
      "keep",
      "Set how many versions are retained, and forget the older ones.",
      "Versions that stable never named are forgotten first, and tagged ones stay. Forgetting cannot be undone, so a token "
        + "from `invite --publish` cannot lower the number. Works below the disk floor.",
      example: "keep site 5", forms: ["[<name>] <count>"])

    @OptionGroup var server: ServerOptions
    @OptionGroup var keyspace: KeyspaceOptions
    @OptionGroup var named: NameOption
    @Argument(help: Versions.nameHelp) var first: String
    @Argument(help: ArgumentHelp("How many versions to retain.", valueName: "count"))
    var second: Int?

    var nameOperand: String? { second == nil ? nil : first }
    private var count: Int { second ?? Int(first) ?? 0 }

    func validate() throws {
      guard second != nil || Int(first) != nil else {
        throw ValidationError("give the number of versions to retain, as in `version keep site 5`")
      }
      if 1...VersionLimits.versions ~= count { return }
      throw ValidationError(VersionRefusal.keepOutOfRange(count).description(for: keyspace.name))
    }

    func execute(_ versions: KeyspaceVersions, on connection: Connection) async throws {
      let log = try await versions.keep(count)
      print(log.json, or: "\(keyspace.name): \(log.summary)")
    }
  }
}

/// A command on the history of one keyspace.
protocol VersionSubcommand: NamedCommand, Sendable {
  var named: NameOption { get }
  /// The NAME before the other operands, if the command line has one.
  var nameOperand: String? { get }
  var consistency: Consistency { get }

  func execute(_ versions: KeyspaceVersions, on connection: Connection) async throws
}

extension VersionSubcommand {
  var consistency: Consistency { .linearizable }
  var nameOperand: String? { nil }

  var selection: ChannelSelection? {
    get throws {
      try named.keyspace(
        or: nameOperand,
        refusingChannel:
          "all channels share one history: leave out the channel, or see its moves with `status`")
    }
  }

  func run(on connection: Connection) async throws {
    do {
      try await connection.connect(consistency).closing {
        try await execute($0.versions(of: keyspace.name), on: connection)
      }
    } catch {
      throw exit(after: error, on: connection, printsJSON: true)
    }
  }

  fileprivate func check(version name: String) throws {
    if VersionChoice(name) == nil { throw ValidationError(VersionSelector.fault(of: name)) }
  }

  func check(tag name: String) throws {
    if VersionTag(name) == nil { throw ValidationError(VersionTag.fault(of: name)) }
  }

  func print(_ fields: [(String, JSON)], or text: String) {
    Output.print(server.json ? JSON.object([("keyspace", .string("\(keyspace.name)"))] + fields).text : text)
  }
}
