import ArgumentParser
import StreamDiffCore
import StreamDiffService

extension Rollout {
  struct Retry: ChannelCommand {
    static let configuration: CommandConfiguration = CommandConfiguration(
      commandName: "retry",
      abstract: "Ask machines that have failed to try their version again.",
      discussion: """
        Each machine tries once, and one that is offline does so when it returns. Until then, `rollout wait` waits for \
        it. The command needs the role operator in the keyspace, and an answer from a majority of the members.

        A single pull cannot retry. The exit code is 1 if a selected machine cannot retry, or if a name matches no \
        failed machine. The other machines are still asked.

        Examples:
          streamdiff rollout retry --in site
          streamdiff rollout retry web-7 --in site:stable

        \(Exit.table)
        """)

    @OptionGroup var server: ServerOptions
    @OptionGroup var keyspace: KeyspaceOptions
    @OptionGroup var named: NameOption
    @OptionGroup var filter: ChannelOptions
    @Argument(help: "Machines as `rollout status` names them. Default: all that have failed.")
    var machines: [String] = []

    func validate() throws {
      guard machines.count <= RolloutLimits.forgottenNames else {
        throw ValidationError("name at most \(RolloutLimits.forgottenNames) machines at a time")
      }
    }

    func run(on connection: Connection) async throws {
      let selection = RetrySelection(names: Set(machines), channel: channel)
      let outcome: RetrySelection.Outcome
      do {
        outcome = try await connection.withClient { try await $0.rollout(of: keyspace.name).retry(selection) }
      } catch {
        throw exit(after: error, on: connection)
      }
      Output.print(
        server.json
          ? outcome.json(of: keyspace.name).text : outcome.text(of: keyspace.name, channel: channel))
      let status =
        connection.isForVerb
        ? connection.hint(verb: ["status", "\(keyspace.name)"]) : "streamdiff rollout status"
      for line in outcome.complaints(about: keyspace.name, channel: channel, listedBy: status) {
        Output.complain(line)
      }
      if !outcome.isComplete { throw Exit.failed }
    }
  }
}
