import ArgumentParser
import StreamDiffCore
import StreamDiffService

struct Rollout: AsyncParsableCommand {
  static let configuration: CommandConfiguration = CommandConfiguration(
    commandName: "rollout",
    abstract: "See which machine runs which version, and wait for a rollout.",
    discussion: """
      Examples:
        streamdiff rollout status --keyspace site
        streamdiff rollout wait v12 --count 20 --timeout 5m --keyspace site

      Each `pull --follow` and `pull --atomic` reports to its server. Readers of a repository do not report.

      \(Exit.table)
      """,
    subcommands: [Status.self, Wait.self])

  struct ChannelOptions: ParsableArguments {
    @Option(
      help: ArgumentHelp(
        "Count only the machines that pull this tag; '' for those that pull no tag.", valueName: "tag"))
    var channel: String?

    func validate() throws {
      guard let channel, !channel.isEmpty, VersionTag(channel) == nil else { return }
      throw ValidationError("--channel: \(VersionTag.fault(of: channel))")
    }
  }

  struct Status: AsyncParsableCommand {
    /// Machines that the text lists without `--all`.
    private static let listed: Int = 100

    static let configuration: CommandConfiguration = CommandConfiguration(
      commandName: "status",
      abstract: "Count machines by channel and version, and list those that are failed, behind or silent.",
      discussion: """
        It covers the clients of all members, and warns if the list may be incomplete. Readers of a repository do not \
        report. --json lists every machine.

        Example:
          streamdiff rollout status --keyspace site

        \(Exit.table)
        """)

    @OptionGroup var server: ServerOptions
    @OptionGroup var keyspace: KeyspaceOptions
    @OptionGroup var filter: ChannelOptions
    @Flag(help: "List every machine, instead of the first \(Status.listed) that need attention.")
    var all: Bool = false

    func run() async throws {
      var query: RolloutQuery = RolloutQuery()
      query.channel = filter.channel
      query.listsAll = all || server.json
      if !query.listsAll { query.limit = Self.listed }
      do {
        let status: RolloutStatus = try await server.withClient { [query] in
          try await $0.rollout(of: keyspace.name).status(query)
        }
        if server.json { return Output.print(status.json(of: keyspace.name).text) }
        Output.print(status.lines(of: keyspace.name, channel: filter.channel).joined(separator: "\n"))
      } catch {
        throw Exit.because(of: error)
      }
    }
  }

  struct Wait: AsyncParsableCommand {
    static let configuration: CommandConfiguration = CommandConfiguration(
      commandName: "wait",
      abstract: "Wait until enough machines run a version.",
      discussion: """
        The exit code is 0 once --count machines run the version, and 1 if a machine has failed at it or the timeout has \
        passed. A tag stands for the version that it names at the start, and is also the default for --channel.

        Examples:
          streamdiff rollout wait v12 --count 20 --timeout 5m --keyspace site
          streamdiff rollout wait canary --count 2 --keyspace site

        \(Exit.table)
        """)

    @OptionGroup var server: ServerOptions
    @OptionGroup var keyspace: KeyspaceOptions
    @OptionGroup var filter: ChannelOptions
    @Argument(
      help: "A version, such as v12, or a tag.",
      transform: { text in
        guard let selector = VersionSelector(text) else {
          throw ValidationError(VersionSelector.fault(of: text))
        }
        return selector
      })
    var target: VersionSelector
    @Option(help: ArgumentHelp("How many machines must run it.", valueName: "number")) var count: Int
    @Option(help: ArgumentHelp("How long to wait. (default: 5m)", valueName: "time")) var timeout: TimeSpan?

    func validate() throws {
      guard count >= 1 else { throw ValidationError("--count \(count): choose at least 1") }
    }

    func run() async throws {
      let outcome: KeyspaceRollout.Outcome
      var shown: Int?
      do {
        outcome = try await server.withClient { client in
          try await client.rollout(of: keyspace.name).wait(
            for: target, count: count, channel: filter.channel, timeout: timeout?.duration ?? .seconds(300)
          ) { version, status in
            guard !server.json, exchange(&shown, with: status.awaitedRunning) != status.awaitedRunning else {
              return
            }
            Output.note("waiting: \(status.awaitedRunning) of \(count) machines run \(version.name)\n")
          }
        }
      } catch {
        throw Exit.because(of: error)
      }
      if server.json {
        Output.print(outcome.json(of: keyspace.name, count: count).text)
      } else {
        outcome.print(count: count)
      }
      if outcome.verdict != .done { throw Exit.failed }
    }
  }
}
