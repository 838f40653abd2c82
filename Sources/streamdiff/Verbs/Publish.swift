import ArgumentParser
import Glibc
import StreamDiffCore
import StreamDiffService

/// `push --atomic --tag CHANNEL --move`, followed by a wait for the machines.
struct Publish: AsyncParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "publish",
    abstract: "Publish a new version, and wait until the machines run it.",
    discussion: """
      Examples:
        streamdiff publish ./public site
        streamdiff publish ./public site:staging --message 'New prices'
        streamdiff publish ./public site --via canary

      The version is SOURCE without .git. The exit code is 1 if a connected machine fails, falls silent or times out. The \
      channel then keeps the version, and `streamdiff rollback` moves it back.

      A SOURCE that holds a token or a key of this command is refused, and so is one that would delete more than half of \
      the files. --via promotes only if every canary runs the version, there is at least one, and nobody has moved the \
      channel meanwhile. `streamdiff push --help-hidden` describes patterns and patches.

      \(Exit.table)
      """)

  @Argument(help: "A directory, or one file.", completion: .file()) var source: String
  @Argument(help: ChannelReference.help, transform: ChannelReference.parse) var target: ChannelReference
  @Option(name: .shortAndLong, help: ArgumentHelp("Describe the version.", valueName: "text")) var message:
    String?
  @Option(help: ArgumentHelp("Try the version on this channel first.", valueName: "channel")) var via: String?
  @OptionGroup var waiting: WaitOptions
  @OptionGroup var exclusions: ExcludeOptions
  @Flag(help: "Only list what would change.") var dryRun = false
  @Flag(help: "Allow deletion of more than half of the files.") var deleteAnyway = false
  @Flag(help: "Send what symbolic links lead to.") var copyLinks = false
  @Flag(help: "Keep a copy of SOURCE, so that the next version travels as a patch.") var keepBase = false
  @Option(
    help: ArgumentHelp("A copy of the previous version, for a patch.", valueName: "old"), completion: .file())
  var base: String?
  @Flag(help: "Read every file, even if the scan cache shows it unchanged.") var checksum = false
  @Flag(help: "Include times, owners, extended attributes, hard links and special files.") var archive = false
  @OptionGroup(title: "Connection") var server: ServerOptions

  /// The channel that the push moves.
  private var first: ChannelReference {
    var first = target
    first.channel = via.flatMap { VersionTag($0) } ?? target.channel
    return first
  }

  func validate() throws {
    guard case .path? = LocationArgument(argument: source).local else {
      throw ValidationError("SOURCE is a directory or a file; `streamdiff push` reads streams and databases")
    }
    guard let via else { return }
    guard VersionTag(via) != nil else { throw ValidationError("--via: \(VersionTag.fault(of: via))") }
    guard first != target else {
      throw ValidationError("--via needs another channel than \(target.channel), such as canary")
    }
    guard !waiting.noWait else {
      throw ValidationError("--via must wait for the canaries: leave out --no-wait")
    }
  }

  private func preset() throws -> Push {
    var status = stat()
    let isFile = stat(PathText.cString(source), &status) == 0 && status.st_mode & S_IFMT == S_IFREG
    var list = ArgumentList(["--atomic", "--move"])
    list.add("--keyspace", target.keyspace)
    list.add("--tag", first.channel)
    list.add("--message", message)
    list.add("--exclude", each: (isFile ? [] : [".git"]) + exclusions.exclude)
    list.add("--exclude-from", each: exclusions.excludeFrom)
    list.add("--base", base)
    list.add("--file", if: isFile)
    list.add("--dry-run", if: dryRun)
    list.add("--delete-anyway", if: deleteAnyway)
    list.add("--copy-links", if: copyLinks)
    list.add("--keep-base", if: keepBase)
    list.add("--checksum", if: checksum)
    list.add("--archive", if: archive)
    list.add("--json", if: server.json)
    return try list.parsed(as: Push.self, path: source)
  }

  func run() async throws {
    let push = try preset()
    let patterns = try push.patterns()
    MisplacedPatterns.warn(of: patterns, in: push.source)
    let connection = try await Connection.forVerb(server)
    do {
      var options = try push.options(excluding: patterns, on: connection)
      options.refusesSecrets = true
      options.refusesUnfinishedFiles = true
      options.refusesDamage = true
      options.deletesExcluded = true
      options.tag = nil
      options.movesTag = false
      try await SignalHandler.ending { [options] in
        try await connection.client().closing { try await publish(push, options, with: $0, on: connection) }
      }.get()
    } catch {
      throw connection.exit(after: error, in: target.keyspace)
    }
  }

  private func publish(
    _ push: Push, _ options: PushOptions, with client: StreamDiffClient, on connection: Connection
  ) async throws {
    async let counting = machineCounts(client)
    let start = try await client.versions(of: target.keyspace).position(of: target.channel)
    if via != nil { try await requireCanaries(client, on: connection) }
    let machines = await counting
    var options = options
    let log = await client.versionLog(of: target.keyspace)
    let current = log?.versions.first { $0.number == start.version }
    options.baseline = Baseline(
      version: current, isNewest: current == log?.head, substitutes: current.map { [$0] } ?? [])
    let result = try await client.push(
      .path(source), to: target.keyspace, options: options, observer: connection.observer(in: target.keyspace)
    )
    guard let version = result.version else {
      push.report(result)
      if let refusal = result.refusal { throw refusal }
      if !dryRun || !result.isComplete { throw Exit.failed }
      return
    }
    try await client.versions(of: target.keyspace).move(
      "\(first.channel)", to: "v\(version.number)", message: message ?? "")
    var members =
      result.members(isDryRun: false) + [
        ("keyspace", .string("\(target.keyspace)")), ("channel", .string("\(target.channel)")),
        ("previous_version", start.version.map { .number($0) } ?? .null),
      ]
    defer { if server.json { Output.print(JSON.object(members).text) } }
    if !server.json { result.baseLines(isToRepository: false).forEach(Output.complain) }

    let amount = Self.amount(of: result, isFirst: start.version == nil)
    var headline = "published \(target.keyspace) v\(version.number) to \(first.channel): \(amount)"
    if via != nil {
      let canaries = await ChannelWait(
        for: version.number, on: first, .canaries, waiting, client: client, connection: connection)
      canaries.print(headline)
      members.append(("canary", canaries.json))
      do { try await promote(version.number, after: canaries, from: start, client, on: connection) } catch {
        members.append(("promoted", ClientFailure(error).kind == .unknown ? .null : .bool(false)))
        throw Exit.because(of: error)
      }
      members.append(("promoted", .bool(true)))
      headline = "promoted \(target.keyspace) v\(version.number) to \(target.channel)"
    }
    let hasMoved = start.version != version.number
    if !hasMoved {
      headline = "\(target.keyspace) v\(version.number) is already on \(target.channel): nothing changed"
    }
    let wait = await ChannelWait(
      for: version.number, on: target, .connected, waiting, client: client, connection: connection)
    let canUndo = hasMoved && start.version != nil && !wait.isSuperseded
    let fallback = canUndo ? await fallback(of: machines, since: start, client) : nil
    let undo = connection.hint(
      verb: ["rollback", "\(target)"] + (fallback.map { ["--to", "v\($0.version)"] } ?? []))
    wait.print(headline, closing: canUndo ? "Undo: \(undo)" : nil)
    if let fallback, fallback.isExpiring, wait.exitCode != nil {
      warnOfExpiry(of: fallback.version, on: connection)
    }
    if start.version == nil, let machines { warnOfOtherChannels(of: machines) }
    if result.summary.entriesTotal == 0 { Output.complain("warning: v\(version.number) has no files") }
    members.append(("rollout", wait.json))
    if let code = wait.exitCode { throw code }
  }

  /// Only hints depend on the counts, so a failure gives `nil`.
  private func machineCounts(_ client: StreamDiffClient) async -> RolloutStatus? {
    var query = RolloutQuery()
    query.limit = 0
    return try? await client.rollout(of: target.keyspace).status(query)
  }

  private func warnOfOtherChannels(of machines: RolloutStatus) {
    let others = printable(machines.followedChannels(insteadOf: target.channel).joined(separator: ", ").utf8)
    guard !others.isEmpty else { return }
    Output.complain("\(target.channel) is a new channel; the machines of \(target.keyspace) follow \(others)")
  }

  /// The retained version that the machines ran before, if a plain rollback would lead to one that has failed.
  private func fallback(of machines: RolloutStatus?, since start: ChannelPosition, _ client: StreamDiffClient)
    async -> (version: UInt64, isExpiring: Bool)?
  {
    guard let version = machines?.fallbackVersion(on: target.channel, among: start.retained) else {
      return nil
    }
    // The new version may have made the server forget it.
    let now = (try? await client.versions(of: target.keyspace).position(of: target.channel)) ?? start
    return now.retained.contains(version) ? (version, now.forgetsSoon(version)) : nil
  }

  private func warnOfExpiry(of version: UInt64, on connection: Connection) {
    let command = connection.hint(
      ["version", "tag", "v\(version)", "last-good", "--move"], in: target.keyspace)
    Output.complain(
      "warning: machines still run v\(version), which the server will soon forget: `\(command)` keeps it")
  }

  /// Refuses before the upload if the version could not be promoted after it.
  private func requireCanaries(_ client: StreamDiffClient, on connection: Connection) async throws {
    let unknown = MachineReport.Content(version: 0, root: nil)
    let query = RolloutGate.query(for: .canaries, awaiting: unknown, on: "\(first.channel)")
    let status: RolloutStatus
    do { status = try await client.rollout(of: target.keyspace).status(query) } catch {
      // A server lists the canaries that wait for a new keyspace only after its first push.
      if error.missingKeyspace != nil { return }
      throw error
    }
    let gate = RolloutGate(.canaries, awaiting: unknown, status)
    guard gate.verdict == .failed, gate.failed == 0 else { return }
    let cause =
      gate.silent.isEmpty
      ? "no machine follows \(first.channel): run `streamdiff deploy \(first) DEST` on one"
      : "a canary is \(ChannelWait.text(silent: gate.silent, of: first, connection))"
    throw ClientFailure(.failed, "nothing was published, because \(cause)")
  }

  private func promote(
    _ version: UInt64, after canaries: ChannelWait, from start: ChannelPosition, _ client: StreamDiffClient,
    on connection: Connection
  ) async throws {
    let refusal = "v\(version) was not promoted to \(target.channel)"
    if let code = canaries.exitCode {
      Output.complain(refusal)
      throw code
    }
    let versions = client.versions(of: target.keyspace)
    guard try await !versions.position(of: target.channel).hasMoved(since: start) else {
      let history = connection.hint(["version", "moves", "\(target.channel)"], in: target.keyspace)
      throw ClientFailure(.refused, "\(refusal), because that channel has moved meanwhile: see `\(history)`")
    }
    _ = try await versions.move(
      "\(target.channel)", to: "v\(version)", if: start.condition, message: message ?? "")
  }

  private static func amount(of result: PushResult, isFirst: Bool) -> String {
    let summary = result.summary
    guard !isFirst else {
      return "\(EntryCount(summary.entriesTotal, areFiles: true)), \(readable(bytes: summary.bytesLogical))"
    }
    let deleted = result.deleted > 0 ? " (\(result.deleted) deleted)" : ""
    return
      "\(EntryCount(summary.entriesChanged, areFiles: true)) changed\(deleted), \(readable(bytes: summary.bytesSent)) sent"
  }
}
