import ArgumentParser
import Glibc
import Logging
import ServiceLifecycle
import StreamDiffCore
import StreamDiffReplica
import StreamDiffService
import StreamDiffTransport
import UnixSignals

struct Serve: AsyncParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "serve",
    abstract: "Run a server, alone or as a member of a group.",
    discussion: """
      Examples:
        streamdiff serve                      (after `streamdiff init`)
        streamdiff serve --data-dir /var/lib/streamdiff
        streamdiff serve --data-dir ./data --listen 127.0.0.1:0
        streamdiff serve --data-dir ./data --listen 0.0.0.0:7400 --insecure
        streamdiff serve --data-dir ./data --listen 0.0.0.0:7400 --tls-cert node.crt --tls-key node.key --tls-ca ca.crt

      Prints `ready listen=HOST:PORT` once it serves. SIGTERM and SIGINT stop it gracefully: open calls finish, \
      and everything accepted is on disk. SIGHUP makes it read DIR/tunables.conf, the TLS files and the roles again. \
      SIGUSR2 upgrades it to the binary that is now at its path, without closing its ports.

      A server from `init` does not start empty after it has lost its data. A member of a group waits to be added, and a \
      single server exits with 5 until you run `init --restore` or `init --empty`.

      Tunables apply where the server sends (pulls): the stricter limit of both sides holds, and a pull cannot \
      override other settings. For pushes the server asks the client to keep the limits given here and all settings \
      made by `tune` or in the file. The file (`name = value`, `[peer ADDRESS]`, `#` comments) takes precedence over \
      flags, and `tune` over the file; settings for one peer take precedence over those for all. With an invalid \
      file the server does not start, and SIGHUP changes nothing.

      \(Exit.table)
      """)

  @OptionGroup(title: "Server") var flags: Flags
  @OptionGroup(title: "Server") var location: SetupOption
  @OptionGroup(title: "Monitoring") var monitoring: MonitoringOptions
  @OptionGroup(title: "TLS") var security: TLSOptions
  @OptionGroup(title: "Adaptation (pulls; limits also apply to pushes)") var tunables: TunableOptions

  @OptionGroup(title: "Automatic snapshots") var snapshots: SnapshotPolicyOptions
  @OptionGroup(title: "Zones") var zones: ZoneOptions
  @OptionGroup(title: "Hooks") var hooks: HookOptions

  struct Flags: ParsableArguments {
    @Option(
      help: ArgumentHelp(
        "Directory of the log and the state; made private, and created if missing. Default: that of `init`.",
        valueName: "dir"))
    var dataDir: String?

    @Option(
      help: ArgumentHelp(
        "Address to listen on; port 0 picks a free port. Default: that of `init`, or 127.0.0.1:7400.",
        valueName: "host:port"))
    var listen: String?

    @Option(help: ArgumentHelp("This server's number in its group, 1 or more.", valueName: "n"))
    var nodeID: UInt64?

    @Option(
      help: ArgumentHelp(
        """
        The servers that form a new group, including this one. Give each the same list and an empty directory. Once \
        the group has formed, it stores its own list of members.
        """, valueName: "1=host:port,2=host:port,…"))
    var peers: String?

    @Flag(
      help: """
        Start with an empty directory, and wait for `streamdiff member add`. Needs a --node-id that the group does not \
        use. If --peers lists this server and the group does not exist yet, form it instead. Has no effect once the \
        server is a member.
        """)
    var join = false

    @Option(
      help: ArgumentHelp(
        """
        Where members and clients find this server in a new, forced or readdressed group. \
        Default: its address in --peers, or --listen.
        """, valueName: "host:port"))
    var advertise: String?

    @Flag(
      help: """
        The group has moved, or is a clone: replace its stored addresses with --peers and --advertise, and never call the old \
        ones. Give every member the same --peers. Has no effect once that is done.
        """)
    var readdress = false

    @Option(
      help: ArgumentHelp(
        """
        After the permanent loss of a quorum, start a new group from this member alone, which stops the former group on \
        contact. Choose the survivor whose last log entry has the highest term, and among those the highest index \
        (`streamdiff check`); any other choice can lose committed writes. On a fenced member, give the id of the successor \
        to take its place. Has no effect on later starts.
        """, valueName: "group-id"))
    var forceNewGroup: String?

    @Option(
      parsing: .unconditional,
      help: ArgumentHelp("Time between two heartbeats of a leader.", valueName: "100ms"))
    var heartbeat = TimeSpan(RaftTimers().heartbeat)

    @Option(
      parsing: .unconditional,
      help: ArgumentHelp(
        "Election timeout. A member without a leader waits between this time and twice this time.",
        valueName: "500ms"))
    var election = TimeSpan(RaftTimers().election)

    @Option(
      parsing: .unconditional,
      help: ArgumentHelp(
        "Time after which the members of a group that has changed compare their states again.",
        valueName: "10m"))
    var rootInterval = TimeSpan(.seconds(600))

    @Option(
      parsing: .unconditional,
      help: ArgumentHelp(
        "Time allowed for one background check of all values against their digests.",
        valueName: "24h"))
    var scrubPeriod = TimeSpan(.seconds(86_400))

    @Option(
      parsing: .unconditional,
      help: ArgumentHelp(
        "How much log to keep for members that fall behind. (default: 1GiB)", valueName: "bytes"))
    var logKeep: ByteSize?

    @Option(
      parsing: .unconditional,
      help: TunableOptions.help(.serverRateMax, "rate", "Largest sending rate to all clients together"))
    var serverRateMax: String?

    @Option(
      parsing: .unconditional,
      help: ArgumentHelp(
        "How much log to keep for watchers that resume or fall behind. (default: 64MiB)", valueName: "bytes"))
    var watchHistory: ByteSize?

    @Option(
      parsing: .unconditional,
      help: ArgumentHelp(
        "Memory for patches that update pulls and mirrors from recent roots; 0 turns them off. (default: 64MiB)",
        valueName: "bytes"))
    var patchCache: ByteSize?

    @Option(
      parsing: .unconditional,
      help: ArgumentHelp(
        """
        Disk space for large patches, and for those of forgotten versions. They take at most half of the \
        free space above the disk floor. (default: 4GiB)
        """, valueName: "bytes"))
    var patchDisk: ByteSize?

    @Option(
      parsing: .unconditional,
      help: ArgumentHelp(
        "Time within which an interrupted sender can continue its session; 200ms to 31 days.",
        valueName: "1h|90s|500ms"))
    var sessionLifetime = TimeSpan(SessionExpiryPolicy.defaultLifetime)

    @Option(
      parsing: .unconditional,
      help: ArgumentHelp(
        """
        Free disk space below which new data is refused; reads and deletions continue. The floor is never less than \
        what accepted writes and one compaction need. The default adds 256 MiB to that, or 5 % of a smaller disk.
        """, valueName: "bytes"))
    var diskFloor: ByteSize?

    @Option(
      parsing: .unconditional,
      help: ArgumentHelp(
        "Client connections that may be open at once; fewer if open files or memory do not suffice.",
        valueName: "n"))
    var maxConnections = ServerConfiguration.defaultConnections

    @Option(
      parsing: .unconditional,
      help: ArgumentHelp(
        "Pushes and pulls that run at once; fewer if memory does not suffice. Further ones wait in a queue. Pulls of patches do not count.",
        valueName: "n"))
    var maxTransfers = SessionLimits.sessions

    @Flag(name: .long, help: "Allow unencrypted connections from other machines.")
    var insecure = false

    @Option(
      help: ArgumentHelp(
        "Passwords and certificates for the etcd and Redis servers of migrations.", valueName: "file"))
    var storeCredentials: String?

    @Option(
      help: ArgumentHelp(
        """
        Roles of TLS callers by name, in lines such as `writer photos = alice` or `deny = bob`. Default: roles.conf \
        next to the CA file, if it exists.
        """, valueName: "file"))
    var roles: String?

    @Option(
      help: ArgumentHelp(
        """
        Write every decision of the controller and its inputs as NDJSON, for sessions in which the server sends: one \
        file each, streamdiff-trace-….ndjson, of at most 64 MiB. Above 1 GiB in total the oldest are removed.
        """, valueName: "dir"))
    var trace: String?

    @Flag(
      help:
        "Check the flags, certificates, tunables and data format, and exit. Works beside a running server.")
    var probe = false
  }

  func validate() throws {
    if let listen = flags.listen, ServerAddress(listen) == nil {
      throw ValidationError(ServerAddress.fault(of: listen))
    }
    guard SessionExpiryPolicy.lifetimes.contains(flags.sessionLifetime.duration) else {
      throw ValidationError("--session-lifetime \(flags.sessionLifetime): choose 200ms to 744h")
    }
    guard flags.nodeID != 0 else { throw ValidationError("--node-id 0: numbers begin at 1") }
    guard flags.heartbeat.duration >= .milliseconds(10),
      flags.election.duration >= flags.heartbeat.duration * 3
    else {
      throw ValidationError(
        "--heartbeat \(flags.heartbeat) --election \(flags.election): choose at least 10ms, and three times that"
      )
    }
    guard flags.rootInterval.duration >= .seconds(1) else {
      throw ValidationError("--root-interval \(flags.rootInterval): choose at least 1s")
    }
    guard flags.scrubPeriod.duration >= .seconds(1) else {
      throw ValidationError("--scrub-period \(flags.scrubPeriod): choose at least 1s")
    }
    guard flags.maxConnections >= 1 else {
      throw ValidationError("--max-connections \(flags.maxConnections): choose at least 1")
    }
    guard flags.maxTransfers >= 1 else {
      throw ValidationError("--max-transfers \(flags.maxTransfers): choose at least 1")
    }
    let peers = try Self.peers(flags.peers)
    if let address = flags.advertise {
      guard ServerAddress(address).map({ $0.port > 0 }) ?? false else {
        throw ValidationError("--advertise \(ServerAddress.fault(of: address))")
      }
    }
    if let group = flags.forceNewGroup, GroupID(group) == nil {
      throw ValidationError(
        "--force-new-group \(group): a group's id has 32 hexadecimal digits, as `streamdiff check` prints it")
    }
    guard !flags.join || flags.nodeID != nil else {
      throw ValidationError("--join needs --node-id, a number that the group does not have yet")
    }
    guard !flags.readdress || !peers.isEmpty || flags.advertise != nil else {
      throw ValidationError("--readdress needs the new addresses: --peers, or --advertise in a group of one")
    }
    guard flags.dataDir != "" else { throw ValidationError("--data-dir is empty") }
    _ = try Self.isOn("STREAMDIFF_LOG_PREFILL")
    _ = try Self.isOn("STREAMDIFF_PREPARE_COPIES")
    _ = try tunables.settings(from: AdaptationSettings())
    try TunableOptions.check(serverRate)
    _ = try security.serverFiles(roles: flags.roles, setup: locate().setup)
  }

  /// Finds the data directory, and the defaults that `init` has stored for it.
  private func locate() throws(ValidationError) -> (dataDirectory: String, setup: ServerSetup?) {
    let setup: ServerSetup?
    do { setup = try location.find(forDataDirectory: flags.dataDir) } catch {
      throw ValidationError("\(error)")
    }
    guard let directory = flags.dataDir ?? setup?.dataDirectory else {
      throw ValidationError(
        "give --data-dir, or run `streamdiff init HOST` first to set up a server with TLS")
    }
    return (directory, setup)
  }

  private var serverRate: [Setting] {
    flags.serverRateMax.map { [Setting(name: Tunable.serverRateMax.rawValue, value: $0)] } ?? []
  }

  /// Reads a variable that turns some background work off.
  private static func isOn(_ variable: String) throws(ValidationError) -> Bool {
    switch getenv(variable).map({ String(cString: $0) }) ?? "" {
    case "", "on": return true
    case "off": return false
    case let other: throw ValidationError("\(variable)=\(printable(other.utf8)): choose on or off")
    }
  }

  /// Reads `1=HOST:PORT,2=HOST:PORT`.
  private static func peers(_ text: String?) throws(ValidationError) -> [PeerAddress] {
    guard let text else { return [] }
    return try PeerAddress.list(
      text.split(separator: ",", omittingEmptySubsequences: false), option: "--peers \(text)")
  }

  /// The server cannot close a directory that belongs to another user, so it closes what it creates there.
  private static func tightenUmask(for directory: String) {
    var status = stat()
    if stat(directory, &status) == 0, status.st_uid != geteuid(), geteuid() != 0 { umask(0o077) }
  }

  func run() async throws {
    let logger = monitoring.startLogging()
    tunables.warnWithoutEffect()
    do {
      let (directory, setup) = try locate()
      if let setup, let owner = SystemUser(ownerOf: directory), geteuid() == 0, owner.id != 0 {
        // A server that ran as root could read the CA's key, and would leave files that its own user cannot write.
        if try DataDirectory.use(of: directory) == .reserved {
          lchown("\(directory)/\(DataDirectory.lockName)", owner.id, owner.group)
        }
        try owner.restartCommand(needing: setup.keyPath)
      }
      let address =
        flags.listen.flatMap { ServerAddress($0) } ?? setup?.listen
        ?? ServerAddress(host: "127.0.0.1", port: ServerAddress.defaultPort)
      var replica = ReplicaConfiguration(directory: directory)
      replica.nodeID = flags.nodeID.map { NodeID($0) }
      replica.peers = try Self.peers(flags.peers)
      replica.joins = flags.join
      replica.zone = zones.zone
      replica.lostGroup = flags.forceNewGroup.flatMap { GroupID($0) }
      let keepsAddress = flags.peers == nil && address.port == setup?.listen.port
      replica.advertisedAddress = flags.advertise ?? (keepsAddress ? setup?.address.description : nil)
      replica.readdresses = flags.readdress
      replica.timers = RaftTimers(heartbeat: flags.heartbeat.duration, election: flags.election.duration)
      replica.rootInterval = flags.rootInterval.duration
      replica.scrubPeriod = flags.scrubPeriod.duration
      replica.sessions = SessionExpiryPolicy(lifetime: flags.sessionLifetime.duration)
      replica.diskFloor = flags.diskFloor?.bytes
      replica.prefillsLog = try Self.isOn("STREAMDIFF_LOG_PREFILL")
      replica.preparesFirstCopies = try Self.isOn("STREAMDIFF_PREPARE_COPIES")
      let logKeep = flags.logKeep.map { [Setting(name: Tunable.logKeep.rawValue, value: "\($0)")] } ?? []
      var server = ServerConfiguration(
        directory: replica.directory, host: address.host, port: address.port, version: StreamDiff.version)
      server.replica = replica
      server.tls = try security.serverFiles(roles: flags.roles, setup: setup)
      server.http = monitoring.http
      server.storeCredentials = flags.storeCredentials
      server.isInsecure = flags.insecure
      server.tunables = tunables.given + logKeep + serverRate + snapshots.given + zones.given
      server.watchHistory = flags.watchHistory.map { .bytes($0.bytes) } ?? .automatic
      if let size = flags.patchCache { server.patchCacheBytes = Int(clamping: size.bytes) }
      if let size = flags.patchDisk { server.patchDiskBytes = Int(clamping: size.bytes) }
      server.limits.connections = flags.maxConnections
      server.transfers = flags.maxTransfers
      server.traceDirectory = flags.trace
      if flags.probe { try server.probe(logger: logger) }
      if let setup, let missing = try MissingData(in: directory, of: setup, at: location) {
        try await missing.prepare(&server, listens: !flags.probe, logger: logger)
      }
      if flags.probe { return Output.print(InPlaceUpgrade.probeAnswer + StreamDiff.version) }
      Self.tightenUmask(for: directory)
      let ownSetup: ServerSetup? = setup?.keepsData(in: directory) == true ? setup : nil
      let upgrade = InPlaceUpgrade()
      Tracing.start(service: "streamdiff", version: StreamDiff.version) { logger.warning("\($0)") }
      var configuration = ServiceGroupConfiguration(
        services: [
          ServerService(
            configuration: server, setup: ownSetup, hooks: hooks, upgrade: upgrade, logger: logger)
        ],
        gracefulShutdownSignals: [.sigterm, .sigint], logger: logger)
      configuration.maximumGracefulShutdownDuration =
        .seconds(60) + (hooks.hookStop == nil ? .zero : hooks.hookTimeout.duration)
      try await ServiceGroup(configuration: configuration).run()
    } catch {
      throw Exit.because(of: error)
    }
  }
}
