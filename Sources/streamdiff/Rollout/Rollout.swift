import ArgumentParser
import StreamDiffCore
import StreamDiffService

struct Rollout: AsyncParsableCommand {
  static let configuration: CommandConfiguration = CommandConfiguration(
    commandName: "rollout",
    abstract: "See which machine runs which version, and wait for a rollout.",
    discussion: """
      Examples:
        streamdiff rollout status --in site
        streamdiff rollout wait v12 --all --in site:stable
        streamdiff rollout retry --in site
        streamdiff rollout forget web-7 --in site

      Each `deploy` and `pull --follow` reports to its server. Readers of a repository do not report.

      \(Exit.table)
      """,
    subcommands: [Status.self, Wait.self, Retry.self, Forget.self])

  struct ChannelOptions: ParsableArguments {
    @Option(
      help: ArgumentHelp(
        "Select only the machines that follow this channel; '' for those that follow none.",
        valueName: "channel"))
    var channel: String?

    func validate() throws {
      guard let channel, !channel.isEmpty, VersionTag(channel) == nil else { return }
      throw ValidationError("--channel: \(VersionTag.fault(of: channel))")
    }
  }

  struct Status: ChannelCommand {
    /// Machines that the text lists without `--all`.
    private static let listed: Int = 100

    static let configuration: CommandConfiguration = CommandConfiguration(
      commandName: "status",
      abstract: "Count machines by channel and version, and list those that are failed, behind or silent.",
      discussion: """
        It covers the clients of all members, and warns if the list may be incomplete. Readers of a repository do not \
        report. --json lists every machine.

        Example:
          streamdiff rollout status --in site

        \(Exit.table)
        """)

    @OptionGroup var server: ServerOptions
    @OptionGroup var keyspace: KeyspaceOptions
    @OptionGroup var named: NameOption
    @OptionGroup var filter: ChannelOptions
    @Flag(help: "List every machine, instead of the first \(Status.listed) that need attention.")
    var all: Bool = false

    func run(on connection: Connection) async throws {
      var query: RolloutQuery = RolloutQuery()
      query.channel = channel
      query.listsAll = all || server.json
      if !query.listsAll { query.limit = Self.listed }
      do {
        let status: RolloutStatus = try await connection.withClient { [query] in
          try await $0.rollout(of: keyspace.name).status(query)
        }
        if server.json {
          let commands = FailedCommandOutput(failures: status.failedCommands).member
          return Output.print(JSON.object(status.fields(of: keyspace.name) + [commands]).text)
        }
        Output.print(status.lines(of: keyspace.name, channel: channel).joined(separator: "\n"))
        status.channelHint(for: keyspace.name, on: connection).map(Output.complain)
      } catch {
        throw exit(after: error, on: connection)
      }
    }
  }

  struct Wait: ChannelCommand {
    static let configuration: CommandConfiguration = CommandConfiguration(
      commandName: "wait",
      abstract: "Wait until enough machines run a version.",
      discussion: """
        The exit code is 0 once --count or --all machines run the version, and 1 if a machine has failed at it or the \
        timeout has passed. A channel stands for the version that it names at the start, and is also the default for --channel. \
        A pipeline should name the version that its own push has printed, because another one may move the channel.

        Examples:
          streamdiff rollout wait v12 --count 2 --in site:canary
          streamdiff rollout wait v12 --all --timeout 15m --in site:stable

        \(Exit.table)
        """)

    @OptionGroup var server: ServerOptions
    @OptionGroup var keyspace: KeyspaceOptions
    @OptionGroup var named: NameOption
    @OptionGroup var filter: ChannelOptions
    @Argument(
      help: "A version, such as v12, or a channel.",
      transform: { text in
        guard let selector = VersionSelector(text) else {
          throw ValidationError(VersionSelector.fault(of: text))
        }
        return selector
      })
    var target: VersionSelector
    @Option(help: ArgumentHelp("How many machines must run it.", valueName: "number")) var count: Int?
    @Flag(
      help: """
        Wait for every machine that deploys continuously, and for at least one. A silent machine or an \
        incomplete list prevents success.
        """)
    var all: Bool = false
    @Option(help: ArgumentHelp("How long to wait. (default: 5m)", valueName: "time")) var timeout: TimeSpan?

    func validate() throws {
      guard all != (count != nil) else { throw ValidationError("give either --count or --all") }
      if let count, count < 1 { throw ValidationError("--count \(count): choose at least 1") }
    }

    func run(on connection: Connection) async throws {
      let outcome: KeyspaceRollout.Outcome
      var shown: [String] = []
      do {
        outcome = try await connection.withClient { client in
          try await client.rollout(of: keyspace.name).wait(
            for: target, count.map { .count($0) } ?? .all, channel: channel,
            timeout: timeout?.duration ?? .seconds(300)
          ) { state in
            let earlier = exchange(&shown, with: server.json ? [] : state.progressLines)
            for line in shown where !earlier.contains(line) { Output.note(line + "\n") }
          }
        }
      } catch {
        throw exit(after: error, on: connection)
      }
      if server.json {
        Output.print(outcome.json(of: keyspace.name).text)
      } else {
        outcome.print(on: connection)
      }
      if outcome.gate.verdict != .done { throw Exit.failed }
    }
  }

  struct Forget: NamedCommand {
    static let configuration: CommandConfiguration = CommandConfiguration(
      commandName: "forget",
      abstract: "Remove retired machines from the status.",
      discussion: """
        It needs the role operator in the keyspace, and an answer from a majority of the members. A machine that still \
        deploys returns with its next report. The exit code is 1 if a name matches no machine.

        Examples:
          streamdiff rollout forget web-7 web-8:/srv/site --in site
          streamdiff rollout forget --silent --in site

        \(Exit.table)
        """)

    @OptionGroup var server: ServerOptions
    @OptionGroup var keyspace: KeyspaceOptions
    @OptionGroup var named: NameOption
    @Argument(
      help: "Machines as `rollout status` names them. A host's name alone stands for all its destinations.")
    var machines: [String] = []
    @Flag(help: "Forget only machines that are silent or have ended; without names, all of those.")
    var silent: Bool = false

    var selection: ChannelSelection? {
      get throws {
        try named.keyspace(
          refusingChannel: "`forget` does not select by channel: leave it out, and name the machines")
      }
    }

    func validate() throws {
      guard silent || !machines.isEmpty else {
        throw ValidationError("name the machines to forget, or give --silent")
      }
      guard machines.count <= RolloutLimits.forgottenNames else {
        throw ValidationError("name at most \(RolloutLimits.forgottenNames) machines at a time")
      }
    }

    func run(on connection: Connection) async throws {
      let outcome: ReportSelection.Outcome
      do {
        outcome = try await connection.withClient {
          try await $0.rollout(of: keyspace.name).forget(
            ReportSelection(names: Set(machines), isSilent: silent))
        }
      } catch {
        throw exit(after: error, on: connection)
      }
      Output.print(server.json ? outcome.json(of: keyspace.name).text : outcome.text(of: keyspace.name))
      for name in outcome.unknownNames {
        let problem = "\(keyspace.name) has no \(silent ? "silent " : "")machine '\(printable(name.utf8))'"
        Output.complain(problem + connection.worded("; `streamdiff rollout status --all` lists the names"))
      }
      if !outcome.unknownNames.isEmpty { throw Exit.failed }
    }
  }
}

/// A command on the machines of one channel, or of all. `--channel` or the NAME selects them.
protocol ChannelCommand: NamedCommand {
  var named: NameOption { get }
  var filter: Rollout.ChannelOptions { get }
}

extension ChannelCommand {
  var channel: String? { named.target?.channel?.description ?? filter.channel }

  var selection: ChannelSelection? {
    get throws {
      guard named.target?.channel == nil || filter.channel == nil else {
        throw ValidationError("give either NAME:CHANNEL or --channel")
      }
      return named.target
    }
  }
}
