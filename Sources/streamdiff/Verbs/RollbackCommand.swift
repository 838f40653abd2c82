import ArgumentParser
import StreamDiffCore
import StreamDiffService

struct RollbackCommand: ReleaseCommand {
  static let configuration = CommandConfiguration(
    commandName: "rollback",
    abstract: "Go back to the last good version, and wait until the machines run it.",
    discussion: """
      Examples:
        streamdiff rollback site
        streamdiff rollback site:canary --message 'Checkout fails'
        streamdiff rollback site --to v12 --batch 1

      It skips versions that most machines have not run or were unhealthy on, and those with the same content as the present one. \
      The exit code is 1 if a connected machine fails, falls silent or times out. A second rollback in a row exits with 5, \
      because it would deploy the version that the first one has withdrawn.

      The default of --batch is `batch` in the .streamdiffdeploy of the version to go to, or of the present one if that has no \
      such file. During a release in batches, it drops the new version, and the channel stays where it is. During a rollback in \
      batches, --batch all lets all machines switch at once, and so does a rollback without a default. Once it has halted, \
      only a command with --batch tries that version again.

      With --repo, machines send no reports, so it goes to the previous version, and does not wait.

      \(Exit.table)
      """)

  @Argument(help: ChannelReference.help, transform: ChannelReference.parse) var target: ChannelReference
  @Option(help: ArgumentHelp("Go to this version instead of the last good one.", valueName: "v12")) var to:
    String?
  @OptionGroup var moving: MoveOptions
  @OptionGroup var batches: BatchOptions
  @OptionGroup var waiting: WaitOptions
  @OptionGroup(title: "Repository") var repository: ChannelWriterOptions
  @OptionGroup(title: "Connection") var server: ServerOptions

  func validate() throws {
    if let to, VersionSelector(to) == nil { throw ValidationError("--to: \(VersionSelector.fault(of: to))") }
  }

  func run() async throws {
    let goal = ReleaseMachine.Goal.rollback(
      to: to.flatMap { VersionSelector($0) }, condition: moving.condition.value)
    try await release(goal, waiting.options(message: moving.message, batches: batches))
  }
}
