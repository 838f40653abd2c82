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
        streamdiff mirror --from a1,a2,a3 --to b1,b2,b3 --keyspace users --follow
        streamdiff mirror --from a1 --to b1 --keyspace app --atomic --at stable
        streamdiff mirror --detach --to b1,b2,b3 --keyspace users

      Only what differs is sent, deletions and deadlines included. The target stores its position, so the same command resumes from \
      any machine. The target keyspace refuses other writers and `drop`, and expires no key by itself, until --detach.

      Name the keyspace with --keyspace: a mirror does not take it from a remote or from STREAMDIFF_KEYSPACE.

      With --atomic, the target becomes versioned and publishes each round as one version. It keeps its own history. \
      Add --at for a target from which machines deploy: its channel then follows the source's releases and rollbacks. That needs the \
      role operator in the target's keyspace.

      The mirror stops with exit code 5 if it would erase writes that the source never received: those of a detached \
      target, of a former source, or of a source that was rolled back or replaced. It also stops at a loop, and if a \
      comparison would delete more than half of the target. `status` on the target shows the lag.

      \(Exit.table)
      """)

  @Option(help: ArgumentHelp("Servers of the source group.", valueName: "host:port,…")) var from: String?
  @Option(help: ArgumentHelp("Servers of the target group.", valueName: "host:port,…")) var to: String?
  @Option(help: ArgumentHelp("Take the source's servers and TLS files from a remote.", valueName: "name"))
  var fromRemote: String?
  @Option(help: ArgumentHelp("Take the target's servers and TLS files from a remote.", valueName: "name"))
  var toRemote: String?
  @Option(
    name: .customLong("keyspace"),
    help: ArgumentHelp("The keyspace, in both groups. Default: `default`.", valueName: "name"))
  var givenKeyspace: String?
  @Flag(help: "Keep copying changes until interrupted.") var follow = false
  @Flag(help: "Publish each round as one version of the target. The target remembers this.") var atomic =
    false
  @Option(
    help: ArgumentHelp(
      "With --atomic, copy what this channel names, and move the same channel on the target.",
      valueName: "channel"))
  var at: [String] = []
  @Flag(help: "Make the target writable and stop its mirror. Does not contact the source.") var detach = false
  @Flag(help: "Allow a comparison to delete more than half of the target.") var deleteAnyway = false
  @Flag(help: "Take a snapshot of the target, then overwrite writes that the source never received.")
  var acceptLoss = false
  @OptionGroup var massDeletion: MassDeletionOptions
  @Flag(help: "Allow unencrypted connections to other machines.") var insecure = false
  @Flag(help: "Print the result as JSON; with --follow, one line per round that changed something.")
  var json = false
  @OptionGroup(title: "TLS for both groups") var security: TLSOptions
  @OptionGroup(title: "TLS for one group") var sides: SideOptions
  @OptionGroup(title: "Adaptation (requested from the source)") var tunables: TunableOptions

  struct SideOptions: ParsableArguments {
    @Option(help: ArgumentHelp("--tls-cert for the source.", valueName: "file")) var fromTlsCert: String?
    @Option(help: ArgumentHelp("--tls-key for the source.", valueName: "file")) var fromTlsKey: String?
    @Option(help: ArgumentHelp("--tls-ca for the source.", valueName: "file")) var fromTlsCa: String?
    @Option(help: ArgumentHelp("--tls for the source.", valueName: "mode")) var fromTls: String?
    @Option(help: ArgumentHelp("--tls-cert for the target.", valueName: "file")) var toTlsCert: String?
    @Option(help: ArgumentHelp("--tls-key for the target.", valueName: "file")) var toTlsKey: String?
    @Option(help: ArgumentHelp("--tls-ca for the target.", valueName: "file")) var toTlsCa: String?
    @Option(help: ArgumentHelp("--tls for the target.", valueName: "mode")) var toTls: String?
  }

  private enum Side { case from, to }

  /// Not an option group, whose help names defaults that a mirror refuses.
  private var keyspace: KeyspaceOptions {
    var options = KeyspaceOptions()
    options.given = givenKeyspace
    return options
  }

  func validate() throws {
    try keyspace.validate()
    guard (to ?? toRemote) != nil else { throw ValidationError("name the target with --to or --to-remote") }
    guard detach || (from ?? fromRemote) != nil else {
      throw ValidationError("name the source with --from or --from-remote")
    }
    let remotes = try [fromRemote, toRemote].compactMap(\.self).map(Remotes.named)
    try keyspace.requireFlagIfConfigured(for: "mirror", remotes: remotes)
    guard !detach || !(follow || atomic || deleteAnyway || acceptLoss) else {
      throw ValidationError(
        "--detach copies nothing: leave out --follow, --atomic, --delete-anyway and --accept-loss")
    }
    try validateChannel()
    try massDeletion.validate(follows: follow, deletesAnyway: deleteAnyway)
    if !detach { _ = try endpoint(.from) }
    _ = try endpoint(.to)
    _ = try tunables.requested()
  }

  private func validateChannel() throws {
    guard let name = at.first else { return }
    guard !detach else { throw ValidationError("--detach copies nothing: leave out --at") }
    guard at.count == 1 else { throw ValidationError("a mirror follows one channel: give --at once") }
    guard atomic else { throw ValidationError("--at needs --atomic, which makes the target versioned") }
    guard channel != nil else {
      throw ValidationError("--at takes a channel, such as stable. \(VersionTag.fault(of: name))")
    }
  }

  private var channel: VersionTag? { at.first.flatMap { VersionTag($0) } }

  func run() async throws {
    tunables.warnWithoutEffect()
    do {
      try await client(.to).closing { target in
        if detach {
          return report(detachedAt: try await target.detachMirror(keyspace.name) { Output.complain($0) })
        }
        try await client(.from).closing { try await copy(from: $0, to: target) }
      }
    } catch {
      throw Exit.because(of: error)
    }
  }

  private func copy(from source: StreamDiffClient, to target: StreamDiffClient) async throws {
    var options = MirrorOptions(follows: follow, deletesAnyway: deleteAnyway)
    options.acceptsLoss = acceptLoss
    options.isAtomic = atomic
    options.channel = channel
    options.stopsOnMassDeletion = massDeletion.stopOnMassDeletion
    options.requestedSettings = tunables.given
    options.onWarning = { Output.complain($0) }
    let rounds = Count()
    if follow {
      options.onRound = { round in
        rounds.add(1)
        let isNotable = rounds.value == 1 || round.compared || round.hasMovedChannel
        if isNotable || json && round.entriesChanged > 0 { report(round) }
      }
    }
    let meter = SyncMeter()
    let result = try await TerminalObserver(showsProgress: !json && !follow).show(.receiving(meter)) {
      try await source.mirror(keyspace.name, to: target, options: options, meter: meter)
    }
    report(result)
  }

  // MARK: Connections

  private func client(_ side: Side) throws -> StreamDiffClient {
    let (servers, files, insecure) = try endpoint(side)
    let (given, remote) = side == .from ? (from, fromRemote) : (to, toRemote)
    let usesFallbacks = given == nil && files?.token != nil
    let addressBook = usesFallbacks ? try remote.map(Remotes.named)?.loadAddressBook() : nil
    return try StreamDiffClient(
      servers, addressBook: addressBook, dialer: Dialer(allowsCleartext: insecure, files: files),
      readsLocally: false
    ) { _ in }
  }

  private func endpoint(_ side: Side) throws -> ([ServerAddress], TLSFiles?, insecure: Bool) {
    let isSource = side == .from
    var tls = security
    tls.tlsCert = (isSource ? sides.fromTlsCert : sides.toTlsCert) ?? security.tlsCert
    tls.tlsKey = (isSource ? sides.fromTlsKey : sides.toTlsKey) ?? security.tlsKey
    tls.tlsCa = (isSource ? sides.fromTlsCa : sides.toTlsCa) ?? security.tlsCa
    tls.tls = (isSource ? sides.fromTls : sides.toTls) ?? security.tls
    let remote = try (isSource ? fromRemote : toRemote).map(Remotes.named)
    do throws(ValidationError) {
      let given = try (isSource ? from : to).map(ServerOptions.addresses)
      let servers = given ?? remote?.servers ?? []
      return (
        servers, try tls.files(remote: remote), insecure || remote?.allowsCleartext(to: servers) == true
      )
    } catch {
      throw ValidationError("--\(side): \(error.message)")
    }
  }

  // MARK: Output

  private func report(_ round: MirrorResult) {
    guard json else {
      // Without a count of files, this may be a directory of an older target, whose entries include pieces.
      let total =
        round.files.map { "\(EntryCount($0.total, areFiles: true))" }
        ?? "\(round.entriesTotal) stored entries"
      return Output.print(
        """
        mirrored \(keyspace.name) at source index \(round.sourceIndex.rawValue): \
        \(round.files?.changed ?? round.entriesChanged) changed, \(total) of \(readable(bytes: round.bytesLogical)) in all\
        \(round.expiringKeys > 0 ? ", \(round.expiringKeys) with deadlines" : "")
        sent \(readable(bytes: round.bytesSent)), received \(readable(bytes: round.bytesReceived)) in \
        \(fixed(round.seconds, digits: 2)) s
        root \(round.root)\(round.version.map { ", version v\($0)" } ?? "")\(channelLine(of: round))
        """)
    }
    let channelName: JSON = channel.map { .string($0.description) } ?? .null
    let mode = round.entriesChanged == 0 ? "equal" : round.compared ? "merkle" : "tail"
    Output.print(
      JSON.object([
        ("keyspace", .string(keyspace.keyspace)), ("mode", .string(mode)),
        ("source_index", .number(round.sourceIndex.rawValue)),
        ("entries_total", .number(round.entriesTotal)), ("entries_changed", .number(round.entriesChanged)),
        ("expiring_keys", .number(round.expiringKeys)),
        ("files_total", round.files.map { .number($0.total) } ?? .null),
        ("files_changed", round.files.map { .number($0.changed) } ?? .null),
        ("bytes_logical", .number(round.bytesLogical)), ("bytes_sent", .number(round.bytesSent)),
        ("bytes_received", .number(round.bytesReceived)), ("bytes_reused", .number(round.bytesReused)),
        ("seconds", .decimal(round.seconds)), ("root", .string(round.root.description)),
        ("snapshot", round.snapshot.map { .number($0.rawValue) } ?? .null),
        ("version", round.version.map { .number($0) } ?? .null),
        ("channel", channelName), ("moved", .bool(round.hasMovedChannel)),
      ]).text)
  }

  private func channelLine(of round: MirrorResult) -> String {
    guard let channel, let version = round.version else { return "" }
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
        ("source_index", index.map { .number($0.rawValue) } ?? .null),
      ]).text)
  }
}
