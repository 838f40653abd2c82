import ArgumentParser
import StreamDiffCore
import StreamDiffService

/// Prints what a release has done: one line for each channel, or one JSON object. What needs attention goes to standard error.
struct ReleaseOutput: Sendable {
  /// Skipped versions that a message names.
  private static let namedVersions: Int = 5

  let goal: ReleaseMachine.Goal
  let target: ChannelReference
  let source: ReleaseSource?
  let connection: Connection
  let tunables: TunableOptions?
  /// What the JSON of a release to a repository has in addition.
  var repositoryMembers: [(String, JSON)] = []

  func printCanaries(of record: ReleaseRecord) {
    guard let step = record.canaries else { return }
    let name = "\(target.keyspace) \(step.stage.version.name)"
    printBase(of: record)
    print(
      step, of: record, headline: publication(step.stage, of: record) ?? "\(name) is on \(step.stage.channel)"
    )
  }

  /// - Throws: the failure or the exit code, unless the release is complete.
  func finish(_ record: ReleaseRecord) throws {
    if let pushed = record.pushed, source?.isDryRun == false, connection.repository == nil {
      tunables?.warn(ofIgnoredIn: pushed)
    }
    defer { if !connection.json { upload(in: record)?.lines.forEach(Output.complain) } }
    if let source, source.isDryRun, let plan = record.pushed {
      print(plan: plan, of: source, in: record)
    } else if connection.json, let json = json(of: record) {
      Output.print(json.text)
      // Otherwise an unknown outcome would print a second object.
      if let failure = record.failure, failure.kind == .unknown {
        throw connection.exit(after: failure, in: target.keyspace, printsJSON: false)
      }
    }
    defer { printNextSteps(after: record) }
    if let failure = record.failure {
      guard !record.waysOut.isEmpty || record.tagShortage != nil else { throw failure }
      // The cause must precede the commands, which replace a mere pointer to `status`.
      let isPointer = if case .showChannel? = failure.remedy { !record.waysOut.isEmpty } else { false }
      let cause = isPointer ? ClientFailure(failure.kind, failure.problem) : failure
      throw connection.exit(after: cause, in: target.keyspace, printsJSON: false)
    }
    guard let step = record.target else { return }
    if record.canaries == nil { printBase(of: record) }
    print(step, of: record, headline: headline(step.stage, of: record), closing: undo(of: record))
    advise(after: step.stage, of: record)
    if let code = wait(of: step).exitCode { throw code }
  }

  private func upload(in record: ReleaseRecord) -> UploadOutput? {
    // The hints about a slow upload name flags of `publish`.
    guard let pushed = record.pushed, source?.backup == nil else { return nil }
    guard connection.repository != nil else {
      let given = source?.isDryRun == false ? tunables?.given : nil
      return UploadOutput(pushed, waitSeconds: record.waitSeconds, given: given ?? [])
    }
    return UploadOutput(pushed, waitSeconds: record.waitSeconds, toRepositoryWith: source?.settings)
  }

  private func wait(of step: ReleaseRecord.Step) -> ChannelWait {
    ChannelWait(step, in: target.keyspace, connection: connection)
  }

  // MARK: Lines

  private func print(
    _ step: ReleaseRecord.Step, of record: ReleaseRecord, headline: String, closing: String? = nil
  ) {
    wait(of: step).print(headline, closing: closing, holdsKeys: record.holdsKeys)
    if createsChannel(step.stage) { Output.complain("created the channel \(step.stage.channel)") }
    for warning in record.warnings(for: step.stage) { Output.complain("warning: \(warning)") }
  }

  /// The first version needs no such line for `stable`, and `advise` has a longer one if machines follow other channels.
  private func createsChannel(_ stage: ReleaseMachine.Stage) -> Bool {
    guard goal.pushes, stage.change == .moved, stage.previous == nil else { return false }
    let isFirstRelease = stage.channel == .stable && stage.version.number == 1
    return !isFirstRelease && stage.followedInstead.isEmpty
  }

  private func printBase(of record: ReleaseRecord) {
    if !connection.json, source?.backup == nil {
      record.pushed?.baseLines(isToRepository: connection.repository != nil).forEach(Output.complain)
    }
  }

  private func print(plan: PushResult, of source: ReleaseSource, in record: ReleaseRecord) {
    guard !connection.json else {
      return Output.print(JSON.object(plan.members(isDryRun: true) + members(ofPushIn: record)).text)
    }
    for change in plan.changes { Output.print(change.plannedText) }
    let headline = "would push \(PathText.display(source.path)) to \(target.keyspace)"
    Output.print(plan.summary.text(headline, isPresentRoot: true))
    if plan.deleted > 0 { Output.print("would delete \(plan.deleted)") }
  }

  private func headline(_ stage: ReleaseMachine.Stage, of record: ReleaseRecord) -> String {
    let name = "\(target.keyspace) \(stage.version.name)"
    if stage.change == .rollingOut {
      let status = connection.hint(verb: ["status", "\(target)"])
      return "\(name) is rolling out to \(stage.channel) in batches: see `\(status)`"
    }
    if stage.change == .unchanged, let ended = stage.ended {
      return ended.isRollback
        ? "continued the rollback to \(name) on \(stage.channel)"
        : "dropped \(ended.content.name); \(name) stays on \(stage.channel)"
    }
    if stage.change == .unchanged { return "\(name) is already on \(stage.channel): nothing changed" }
    if goal.canaries != nil { return "promoted \(name) to \(stage.channel)" }
    if let line = publication(stage, of: record) { return line }
    let previous = stage.previous ?? 0
    let change = "from v\(previous) to \(stage.version.name) on \(stage.channel)"
    return stage.version.number < previous
      ? "rolled \(target.keyspace) back \(change)" : "set \(target.keyspace) \(change)"
  }

  private func publication(_ stage: ReleaseMachine.Stage, of record: ReleaseRecord) -> String? {
    guard let pushed = record.pushed else { return nil }
    let start = "published \(target.keyspace) \(stage.version.name)"
    if case .overtaken(let newer) = stage.change {
      return "\(start), but \(stage.channel) has already moved to v\(newer)"
    }
    let summary = pushed.summary
    guard record.initialVersion != nil else {
      let files = EntryCount(summary.entriesTotal, areFiles: true)
      return "\(start) to \(stage.channel): \(files), \(readable(bytes: summary.bytesLogical))"
    }
    let files = EntryCount(summary.entriesChanged, areFiles: true)
    let deleted = pushed.deleted > 0 ? " (\(pushed.deleted) deleted)" : ""
    return
      "\(start) to \(stage.channel): \(files) changed\(deleted), \(readable(bytes: summary.bytesSent)) sent"
  }

  // MARK: Advice

  /// Names the version if the rollback skips others, so that the command shows where it leads.
  private func undo(of record: ReleaseRecord) -> String? {
    guard let undo = record.undo else { return nil }
    let version = undo.skipsVersions ? ["--to", undo.version.name] : []
    var words = ["rollback", "\(target)"] + version
    if let size = record.undoBatch { words += ["--batch", size.description] }
    return "Undo: \(connection.hint(verb: words))"
  }

  private func advise(after stage: ReleaseMachine.Stage, of record: ReleaseRecord) {
    if let skipped = stage.rollback.flatMap(Self.skipped) { Output.complain("skipped \(skipped)") }
    if let number = stage.rollback?.skippedAsFailed.first {
      let command = connection.hint(verb: ["rollback", "\(target)", "--to", "v\(number)"])
      Output.complain(
        "if v\(number) has failed for an outside reason, such as a database, `\(command)` goes there")
    }
    if let skipped = record.undo.flatMap(Self.skipped) { Output.complain("a rollback skips \(skipped)") }
    for channel in stage.channelsLeft {
      Output.complain("\(channel) still has the withdrawn version")
    }
    if !stage.followedInstead.isEmpty {
      let others = printable(stage.followedInstead.joined(separator: ", ").utf8)
      Output.complain(
        "\(stage.channel) is a new channel; the machines of \(target.keyspace) follow \(others)")
    }
    if let warning = stage.version.warning { Output.complain(warning) }
  }

  private func printNextSteps(after record: ReleaseRecord) {
    if !connection.json {
      for line in FailedCommandOutput(failures: record.failedCommands).lines { Output.note(line + "\n") }
    }
    if let warning = record.migrationWarning { Output.complain(warning) }
    if let (channel, number) = record.strandedCanaries {
      Output.complain(
        "\(channel) still names v\(number), and each canary that has started it goes on serving it")
    }
    // The closing line has the rollback, and the wait's own lines deal with the machines that were silent before it.
    let hasUndo = record.undo != nil && !connection.json
    let hasSilent = [record.canaries, record.target].contains { step in
      step?.stage.isHalted == false && step?.outcome?.gate.silent.isEmpty == false
    }
    let ways = record.waysOut.filter { way in
      if case .rollback(target.channel, _, _) = way.command { return !hasUndo }
      return way.command != .forgetSilent || !hasSilent
    }
    for line in connection.lines(for: ways, in: target.keyspace) { Output.note(line + "\n") }
    guard let shortage = record.tagShortage else { return }
    Output.complain("warning: \(target.keyspace) is near a limit: \(shortage.text)")
    guard let removal = shortage.wayOut, let newest = shortage.idle.last else { return }
    Output.complain(
      "no machine reports for the channels below, and the last of them moved \(ChannelStatusOutput.age(newest.since))"
    )
    for line in connection.lines(for: [removal], in: target.keyspace) { Output.note(line + "\n") }
  }

  private static func skipped(by rollback: RollbackTarget) -> String? {
    func clause(_ numbers: [UInt64], _ reason: String) -> String? {
      guard !numbers.isEmpty else { return nil }
      let names = numbers.prefix(namedVersions).map { "v\($0)" }.joined(separator: ", ")
      return "\(names)\(numbers.count > namedVersions ? " and more" : "") (\(reason))"
    }
    let clauses = [
      clause(rollback.skippedAsFailed, "failed, was unhealthy, or did not reach most machines"),
      clause(rollback.skippedAsEqual, "the same content"),
    ]
    return rollback.skipsVersions ? clauses.compactMap(\.self).joined(separator: " and ") : nil
  }

  // MARK: JSON

  private func members(ofPushIn record: ReleaseRecord) -> [(String, JSON)] {
    [Self.member(record.findings)] + (upload(in: record)?.members ?? [])
  }

  private static func member(_ findings: [ReleaseFinding]) -> (String, JSON) {
    let objects: [JSON] = findings.map { finding in
      let paths: [JSON] = finding.paths.map {
        .string(String(validating: $0, as: UTF8.self) ?? printable($0))
      }
      return .object([
        ("kind", .string(finding.kind.rawValue)), ("refused", .bool(true)),
        ("allow", .string(finding.kind.danger.rawValue)),
        ("paths", .array(paths)), ("count", .number(finding.count)), ("message", .string(finding.message)),
      ])
    }
    return ("findings", .array(objects))
  }

  /// - Returns: `nil` unless the review has refused the source.
  private func refusal(in record: ReleaseRecord) -> JSON? {
    guard let failure = record.failure, !record.findings.isEmpty else { return nil }
    return .object([
      ("keyspace", .string("\(target.keyspace)")), ("channel", .string("\(target.channel)")),
      ("version", .null),
      ("moved", .bool(false)), ("refused", .string(failure.detail)), Self.member(record.findings),
    ])
  }

  /// - Returns: `nil` if the release has ended before it had a version, for another reason than its review.
  private func json(of record: ReleaseRecord) -> JSON? {
    guard
      let version = (record.target ?? record.canaries)?.stage.version.number ?? record.pushed?.version?.number
    else { return refusal(in: record) }
    var previous = record.target?.stage.previous ?? record.initialVersion
    if case .rollback = goal, record.target?.stage.change == .unchanged { previous = nil }
    var members = record.pushed?.members(isDryRun: false).filter { $0.0 != "version" } ?? []
    members += [
      ("keyspace", .string("\(target.keyspace)")), ("channel", .string("\(target.channel)")),
      ("version", .number(version)), ("previous_version", previous.map { .number($0) } ?? .null),
    ]
    members += repositoryMembers
    if goal.pushes { members += self.members(ofPushIn: record) }
    let isUnknown = record.failure?.kind == .unknown
    members.append(("moved", isUnknown ? .null : .bool(record.target?.stage.change == .moved)))
    if isUnknown, let failure = record.failure {
      members += [("outcome", "unknown"), ("reason", .string(failure.detail))]
    }
    if goal.canaries != nil {
      members.append(("canary", record.canaries.map { wait(of: $0).json } ?? .null))
      members.append(("promoted", isUnknown ? .null : .bool(record.target?.stage.hasReachedChannel == true)))
    }
    let rollout = (record.target ?? record.canaries)?.stage.rollout
    members.append(("batches", rollout.map { .object($0.members) } ?? .null))
    members.append(connection.json(for: record.waysOut, in: target.keyspace))
    members.append(FailedCommandOutput(failures: record.failedCommands).member)
    members.append(("lasting_migration", record.lastingMigration.map { .number($0) } ?? .null))
    guard let step = record.target else { return .object(members) }
    if case .rollback = goal {
      let skipped = step.stage.rollback.map { $0.skippedAsFailed + $0.skippedAsEqual } ?? []
      members.append(("skipped_versions", .array(skipped.sorted(by: >).map { .number($0) })))
      members.append(("other_channels", .array(step.stage.channelsLeft.map { .string("\($0)") })))
    } else {
      members.append(("undo_version", record.undo.map { .number($0.version.number) } ?? .null))
    }
    return .object(members + [("rollout", wait(of: step).json)])
  }
}
