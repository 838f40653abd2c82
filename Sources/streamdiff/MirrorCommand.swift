import ArgumentParser
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

struct MirrorCommand: AsyncParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "mirror",
    abstract: "Copy a keyspace from one group to another, once or continuously.",
    discussion: """
      Examples:
        streamdiff mirror site --from-token-file east.token --to-token-file west.token --follow
        streamdiff mirror --detach site --token-file west.token
        streamdiff mirror --from a1,a2,a3 --to b1,b2,b3 --keyspace users --follow

      For a published keyspace, every channel of the target follows the source's releases and rollbacks, so that machines can \
      deploy from it. That needs a token that may publish, or the role operator. NAME:CHANNEL takes only one channel. A channel \
      that the source removes is removed too, if the mirror has created it and it is not stable. For keys, it copies the keys.

      Only what differs is sent, deletions and deadlines included. The target stores its position, so the same command resumes from \
      any machine. The target keyspace refuses other writers and `drop`, and expires no key by itself, until --detach.

      With NAME and without flags for the target, it takes STREAMDIFF_TOKEN or your login. With --keyspace, it uses \
      STREAMDIFF_TOKEN only if the target has no other credentials and the token lists its address, and copies no tags of a \
      keyspace that has never had stable. A mirror does not take its keyspace from a remote or from STREAMDIFF_KEYSPACE.

      --at @newest copies only the newest content, even if it was rolled back. With --atomic, or if the source has versions, the target becomes versioned and \
      publishes each round as one version. It keeps its own history.

      The mirror stops with exit code 5 if it would undo writes or moves that the source never received: those of a target with \
      other content, of a detached target, of a former source, or of a source that was rolled back or replaced. It also stops \
      at a loop, and if a comparison would delete more than half of the target. `status` on the target shows the lag.

      \(Exit.table)
      """)

  @Argument(
    help: ArgumentHelp(
      "The keyspace, and a channel if only that one is to be copied.", valueName: "name[:channel]"),
    transform: ChannelSelection.parse) var target: ChannelSelection?
  @OptionGroup var ends: MirrorEnds
  @Option(
    name: .customLong("keyspace"),
    help: ArgumentHelp("The keyspace, in both groups. Default: `default`.", valueName: "name"))
  var givenKeyspace: String?
  @Flag(help: "Keep copying changes until interrupted.") var follow = false
  @Flag(help: "Publish each round as one version of the target. The target remembers this.") var atomic =
    false
  @Option(
    help: ArgumentHelp(
      "Copy only this channel, or @newest for the newest content.",
      valueName: "channel"))
  var at: [String] = []
  @Flag(help: "Make the target writable and stop its mirror. Does not contact the source.") var detach = false
  @Flag(help: "Allow a comparison to delete more than half of the target.") var deleteAnyway = false
  @Flag(help: "Take a snapshot of the target, then overwrite writes that the source never received.")
  var acceptLoss = false
  @OptionGroup var massDeletion: MassDeletionOptions
  @Flag(help: "Print the result as JSON; with --follow, one line per round that changed something.")
  var json = false
  @OptionGroup(title: "Adaptation (requested from the source)") var tunables: TunableOptions

  /// Not an option group, whose help names defaults that a mirror refuses.
  private var keyspace: KeyspaceOptions {
    var options = KeyspaceOptions()
    options.given = target?.keyspace.description ?? givenKeyspace
    return options
  }

  func validate() throws {
    try keyspace.validate()
    guard target == nil || givenKeyspace == nil, target?.channel == nil || at.isEmpty else {
      throw ValidationError("give either NAME[:CHANNEL], or --keyspace and --at")
    }
    try keyspace.requireFlagIfConfigured(
      for: "mirror", remotes: ends.check(needsSource: !detach, hasName: target != nil))
    guard !detach || !(follow || atomic || deleteAnyway || acceptLoss) else {
      throw ValidationError(
        "--detach copies nothing: leave out --follow, --atomic, --delete-anyway and --accept-loss")
    }
    try validateChannel()
    try massDeletion.validate(follows: follow, deletesAnyway: deleteAnyway)
    _ = try tunables.requested()
  }

  private func validateChannel() throws {
    guard let name = at.first else { return }
    guard !detach else { throw ValidationError("--detach copies nothing: leave out --at") }
    guard at.count == 1 else { throw ValidationError("give --at once, or omit it to copy all channels") }
    guard name == VersionChoice.newestName || VersionTag(name) != nil else {
      throw ValidationError("--at takes a channel, such as stable, or @newest. \(VersionTag.fault(of: name))")
    }
  }

  private var scope: MirrorPlan.Scope {
    if let channel = target?.channel ?? at.first.flatMap({ VersionTag($0) }) { return .channel(channel) }
    if at.first == VersionChoice.newestName { return .newest }
    return target == nil ? .unnamed : .everything
  }

  func run() async throws {
    tunables.warnWithoutEffect()
    do {
      try await ends.client(.to, hasName: target != nil).closing { target in
        if detach {
          return report(detachedAt: try await target.detachMirror(keyspace.name) { Output.complain($0) })
        }
        try await ends.client(.from, hasName: self.target != nil).closing {
          try await copy(from: $0, to: target)
        }
      }
    } catch  where !(error is ValidationError) {
      let failure = ClientFailure(error)
      guard keyspace.worded(failure.detail) != failure.detail else { throw Exit.because(of: error) }
      Output.complain("\(keyspace.worded(failure.detail)); give its NAME, or --keyspace")
      throw Exit.code(of: failure)
    }
  }

  private func copy(from source: StreamDiffClient, to target: StreamDiffClient) async throws {
    var options = MirrorOptions(follows: follow, deletesAnyway: deleteAnyway)
    options.acceptsLoss = acceptLoss
    for client in [source, target] where acceptLoss { client.groupMemory?.setLossPolicy(.accept) }
    options.isAtomic = atomic
    options.scope = scope
    options.stopsOnMassDeletion = massDeletion.stopOnMassDeletion
    options.requestedSettings = tunables.given
    options.onWarning = { Output.complain($0) }
    let (rounds, meter) = (Count(), SyncMeter())
    if follow {
      options.onRound = { round in
        rounds.add(1)
        let isNotable = rounds.value == 1 || round.compared || round.hasMovedChannel
        if isNotable || json && round.entriesChanged > 0 { report(round, meter) }
      }
    }
    let result = try await TerminalObserver(showsProgress: !json && !follow).show(.receiving(meter)) {
      try await source.mirror(keyspace.name, to: target, options: options, meter: meter)
    }
    report(result, meter)
  }

  // MARK: Output

  private func report(_ round: MirrorResult, _ meter: SyncMeter) {
    let controller = ControllerOutput(
      figures: meter.controllerFigures, given: tunables.given, isSender: false)
    guard json else {
      // Without a count of files, this may still be a directory, whose entries include pieces.
      let total =
        round.files.map { "\(EntryCount($0.total, areFiles: true))" }
        ?? "\(round.entriesTotal) stored entries"
      return Output.print(
        """
        mirrored \(keyspace.name) at source index \(round.sourceIndex.rawValue): \
        \(round.files?.changed ?? round.entriesChanged) changed, \(total) of \(readable(bytes: round.bytesLogical)) in all\
        \(round.expiringKeys > 0 ? ", \(round.expiringKeys) with deadlines" : "")
        sent \(readable(bytes: round.bytesSent)), received \(readable(bytes: round.bytesReceived)) in \
        \(fixed(round.seconds, digits: 2)) s\(controller.lines.map { "\n\($0)" }.joined())
        root \(round.root)\(round.version.map { ", version v\($0)" } ?? "")\(([round] + round.others).map(channelLine).joined())
        """)
    }
    func channel(of round: MirrorResult) -> [(String, JSON)] {
      [
        ("version", .optional(round.version)),
        ("channel", .optional(round.channel?.description)),
        ("moved", .bool(round.hasMovedChannel)),
      ]
    }
    let mode = round.entriesChanged == 0 ? "equal" : round.compared ? "merkle" : "tail"
    Output.print(
      JSON.object(
        [
          ("keyspace", .string(keyspace.keyspace)), ("mode", .string(mode)),
          ("source_index", .number(round.sourceIndex.rawValue)),
          ("entries_total", .number(round.entriesTotal)), ("entries_changed", .number(round.entriesChanged)),
          ("expiring_keys", .number(round.expiringKeys)),
          ("files_total", .optional(round.files?.total)),
          ("files_changed", .optional(round.files?.changed)),
          ("bytes_logical", .number(round.bytesLogical)), ("bytes_sent", .number(round.bytesSent)),
          ("bytes_received", .number(round.bytesReceived)), ("bytes_reused", .number(round.bytesReused)),
          ("seconds", .decimal(round.seconds)), ("root", .string(round.root.description)),
          ("snapshot", .optional(round.snapshot?.rawValue)),
          ("other_channels", .array(round.others.map { .object(channel(of: $0)) })), controller.member,
        ] + channel(of: round)
      ).text)
  }

  private func channelLine(of round: MirrorResult) -> String {
    guard let channel = round.channel, let version = round.version else { return "" }
    let verb = round.hasMovedChannel ? "now names" : "already names"
    return "\nchannel \(channel) of the target \(verb) v\(version)"
  }

  private func report(detachedAt index: LogIndex?) {
    guard json else {
      return Output.print(
        index.map { "detached \(keyspace.name) at source index \($0.rawValue); it is writable now" }
          ?? "\(keyspace.name) is writable; no complete mirror was attached")
    }
    Output.print(
      JSON.object([
        ("keyspace", .string(keyspace.keyspace)),
        ("source_index", .optional(index?.rawValue)),
      ]).text)
  }
}
