public import ArgumentParser
public import StreamDiffCore
import StreamDiffService
import StreamDiffStores

struct Migrate: AsyncParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "migrate",
    abstract: "Move a keyspace from or to etcd or Redis while clients keep using it.",
    discussion: """
      Example:
        streamdiff migrate start --from etcd://127.0.0.1:2379 --prefix /app/
        streamdiff migrate status --watch
        streamdiff migrate cutover
        streamdiff migrate finish

      One side owns the data and the other is a copy. The group serves the keyspace throughout, and forwards calls while \
      the store owns. The leader does the work, and every command can be repeated.

      \(Exit.table)
      """,
    subcommands: [Start.self, Status.self, Cutover.self, Rollback.self, Finish.self])

  struct Start: MigrationCommand {
    static let configuration = CommandConfiguration(
      commandName: "start",
      abstract: "Begin to copy, resume a suspended migration, or change its store's address.",
      discussion: """
        STORE is etcd://HOST:PORT[,…], redis://HOST:PORT[,…][/DATABASE] or \
        redis+sentinel://HOST:PORT[,…]/SERVICE[/DATABASE], as every member reaches it. Passwords and certificates come from \
        `serve --store-credentials`. The destination must be empty.

        Repeat the command to add --skip, --exclude or --ttl to a running migration. Omitting one does not remove it.

        Examples:
          streamdiff migrate start --from etcd://127.0.0.1:2379 --prefix /app/ --skip /app/locks/
          streamdiff migrate start --from redis://127.0.0.1:6379/2 --ttl --exclude 'rq:*' --dry-run
          streamdiff migrate start --to redis://127.0.0.1:6379 --keyspace users

        \(Exit.table)
        """)

    @OptionGroup var target: MigrationTarget
    @Option(help: ArgumentHelp("Move the store's keys into the keyspace.", valueName: "store")) var from:
      String?
    @Option(help: ArgumentHelp("Move the keyspace into the store.", valueName: "store")) var to: String?
    @Option(help: "Move only keys with this prefix. They keep it.") var prefix = ""
    @Option(
      help: ArgumentHelp("Leave keys with this prefix where they are. Can be repeated.", valueName: "prefix"))
    var skip: [String] = []
    @Option(
      help: ArgumentHelp(
        "Leave keys that match this pattern where they are, as in Redis's SCAN MATCH. Can be repeated.",
        valueName: "glob"))
    var exclude: [String] = []
    @Flag(help: "Also move keys that expire, with their deadlines. Needs Redis 7 or later.") var ttl = false
    @Flag(help: "Check the store, count what can and cannot be carried over, and change nothing.")
    var dryRun = false
    @Flag(help: "Let a resumed migration delete or revert keys of the copy.") var acceptLoss = false

    func validate() throws { _ = try plan() }

    func run(on connection: Connection) async throws {
      try await target.run(on: connection) { migration in
        let status = try await migration.start(plan(), dryRun: dryRun, acceptingLoss: acceptLoss)
        target.print(status, lines: (dryRun ? [] : [status.headline]) + status.remarks)
      }
    }

    private func plan() throws(ValidationError) -> MigrationPlan {
      guard let store = from ?? to, from == nil || to == nil else {
        throw ValidationError("give either --from or --to")
      }
      // Checked here, so that an address with a password is never sent.
      let address: StoreAddress
      do { address = try StoreAddress(store) } catch { throw ValidationError("\(error)") }
      let plan = MigrationPlan(
        store: store, origin: from == nil ? .group : .store, prefix: Array(prefix.utf8),
        skipped: skip.map { Array($0.utf8) }, excluded: exclude.map { Array($0.utf8) }, movesDeadlines: ttl)
      if let fault = plan.fault ?? address.fault(of: plan) { throw ValidationError(fault) }
      return plan
    }
  }

  struct Status: MigrationCommand {
    static let configuration = CommandConfiguration(
      commandName: "status",
      abstract: "Show the phase, the progress, both roots and each gate.",
      discussion: "Gates show the limits of the last cutover or rollback command.\n\n\(Exit.table)")

    @OptionGroup var target: MigrationTarget
    @Flag(help: "Repeat every second until interrupted. With --json, one object per line.") var watch = false

    func run(on connection: Connection) async throws {
      try await target.run(on: connection) { migration in
        while true {
          let status = try await migration.status()
          if watch, !target.server.json {
            Screen.draw(status.lines)
          } else {
            target.print(status, lines: status.lines)
          }
          guard watch, status.phase != .finished else { return }
          try await Task.sleep(for: .seconds(1))
        }
      }
    }
  }

  struct Cutover: MigrationCommand {
    static let configuration = CommandConfiguration(
      commandName: "cutover",
      abstract: "Wait for the gates, then make the destination the owner.",
      discussion: """
        Writes wait briefly, reads go on, and no connection closes. After --wait, the exit code is 3 if the roots differ, \
        and 5 if another gate is closed.

        \(Exit.table)
        """)

    @OptionGroup var target: MigrationTarget
    @OptionGroup var timing: SwitchOptions
    @Option(help: "Consecutive reads that must find both sides equal.") var matches = CutoverLimits().matches
    @Option(help: "The share of reads that may fail at the destination.") var errorRate = Percentage(
      CutoverLimits().errorRate)
    @Option(
      name: .customLong("p99-difference"),
      help: "How much slower the destination's reads may be at the 99th percentile.")
    var p99Difference = TimeSpan(CutoverLimits().p99Difference)
    @Option(help: "How much the leader's memory may grow within the window.") var memoryGrowth = Percentage(
      CutoverLimits().memoryGrowth)

    private var limits: CutoverLimits {
      var limits = timing.limits
      limits.matches = matches
      limits.errorRate = errorRate.share
      limits.p99Difference = p99Difference.duration
      limits.memoryGrowth = memoryGrowth.share
      return limits
    }

    func validate() throws { if let fault = limits.fault { throw ValidationError(fault) } }

    func run(on connection: Connection) async throws {
      try await target.changeOwner(on: connection) {
        try await $0.cutover(limits, wait: timing.wait.duration, onWait: $1)
      }
    }
  }

  struct Rollback: MigrationCommand {
    static let configuration = CommandConfiguration(
      commandName: "rollback",
      abstract: "Make the origin the owner again.",
      discussion: """
        This is a cutover in the other direction, without the gates that compare reads. It loses no write. Before a cutover \
        the origin still owns, and `migrate finish` abandons the migration.

        \(Exit.table)
        """)

    @OptionGroup var target: MigrationTarget
    @OptionGroup var timing: SwitchOptions
    @Flag(
      help: "If the owning store is gone or was wiped, make the group the owner with the copy that it has.")
    var acceptLoss = false

    func run(on connection: Connection) async throws {
      try await target.changeOwner(on: connection) {
        try await $0.rollback(
          timing.limits, wait: timing.wait.duration, acceptingLoss: acceptLoss, onWait: $1)
      }
    }
  }

  struct Finish: MigrationCommand {
    static let configuration = CommandConfiguration(
      commandName: "finish",
      abstract: "Stop copying and keep the present owner.",
      discussion: """
        Deletes no user data, and cannot be rolled back. If the store owns, the group refuses calls for the keyspace from then on.

        \(Exit.table)
        """)

    @OptionGroup var target: MigrationTarget
    @Option(help: "If the store owns, refuse when a client called the group within this time.")
    var window = TimeSpan(CutoverLimits().window)
    @Flag(help: "Finish despite recent calls, stray writes or an unreachable store.") var force = false

    func run(on connection: Connection) async throws {
      try await target.run(on: connection) { migration in
        let status = try await migration.finish(window: window.duration, force: force)
        target.print(status, lines: [status.headline] + status.remarks)
      }
    }
  }
}

/// The options that `cutover` and `rollback` share.
struct SwitchOptions: ParsableArguments {
  @Option(help: "How long to wait for the gates, and to try again after an abort.") var wait = TimeSpan(
    .seconds(600))
  @Option(
    help: "The time over which gates are measured, and in which nobody may write directly to the store.")
  var window = TimeSpan(CutoverLimits().window)
  @Option(help: "Abort if stopping writes takes longer.") var freeze = TimeSpan(CutoverLimits().freeze)
  @Option(help: "Abort if copying the rest and comparing roots takes longer.") var align = TimeSpan(
    CutoverLimits().align)

  var limits: CutoverLimits {
    var limits = CutoverLimits()
    limits.window = window.duration
    limits.freeze = freeze.duration
    limits.align = align.duration
    return limits
  }

  func validate() throws { if let fault = limits.fault { throw ValidationError(fault) } }
}

/// A subcommand of `migrate`.
protocol MigrationCommand: KeyspaceCommand {
  var target: MigrationTarget { get set }
}

extension MigrationCommand {
  var server: ServerOptions { target.server }
  var keyspace: KeyspaceOptions {
    get { target.keyspace }
    set { target.keyspace = newValue }
  }
}

/// The options that name a migration.
struct MigrationTarget: ParsableArguments {
  @OptionGroup var server: ServerOptions
  @OptionGroup var explicitKeyspace: ExplicitKeyspaceOptions

  var keyspace: KeyspaceOptions {
    get { explicitKeyspace.options }
    set { explicitKeyspace.options = newValue }
  }

  func run(on connection: Connection, _ body: (Migration) async throws -> Void) async throws {
    try keyspace.requireFlagIfConfigured(for: "migrate")
    do { try await connection.withClient { try await body($0.migration(of: keyspace.name)) } } catch {
      throw Exit.because(of: error, on: connection)
    }
  }

  func print(_ status: MigrationStatus, lines: [String]) {
    Output.print(server.json ? status.json.text : lines.joined(separator: "\n"))
  }

  /// Says every few seconds what `change` is waiting for, and prints the last status also if it fails.
  func changeOwner(
    on connection: Connection,
    _ change: (Migration, (MigrationStatus) -> Void) async throws -> MigrationStatus
  )
    async throws
  {
    try await run(on: connection) { migration in
      var last: MigrationStatus?
      var nextNote = ContinuousClock.now + .seconds(1)
      do {
        let status = try await change(migration) { status in
          last = status
          guard !server.json, .now >= nextNote, let obstacle = status.obstacle else { return }
          Output.complain("waiting: \(obstacle)")
          nextNote = .now + .seconds(5)
        }
        print(status, lines: [status.headline] + status.timingLines + status.remarks)
      } catch {
        if let last { print(last, lines: last.lines) }
        throw error
      }
    }
  }
}

extension Percentage: ExpressibleByArgument {
  public init?(argument: String) { self.init(argument) }
}
