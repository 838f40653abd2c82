import ArgumentParser
import StreamDiffCore
import StreamDiffService

struct Promote: ReleaseCommand {
  static let configuration = CommandConfiguration(
    commandName: "promote",
    abstract: "Release the version that the canaries run, and wait until the machines run it.",
    discussion: """
      Examples:
        streamdiff promote site
        streamdiff promote site --if-version v12 --message 'Approved'
        streamdiff promote site:staging canary

      Every machine of FROM must run the version, and there must be at least one; otherwise the exit code is 1. It is 5 if \
      the version is older than that of TO, was withdrawn from TO, or would delete more than half of its files. The version's \
      .streamdiffdeploy applies as for `publish`.

      With --repo, machines send no reports, so check those of FROM yourself.

      \(Exit.table)
      """)

  @Argument(
    help: ArgumentHelp("The keyspace, and the channel to promote if not `canary`.", valueName: "name[:from]"),
    transform: { try ChannelReference.parse($0, defaultChannel: .canary) })
  var source: ChannelReference
  @Argument(help: "The channel to move, if not `stable`.", transform: VersionTag.parse) var to: VersionTag?
  @Option(
    help: ArgumentHelp(
      "The version that was approved. It must be that of FROM.", valueName: "v12"),
    transform: Self.parse(version:))
  var ifVersion: UInt64?
  @Option(name: .shortAndLong, help: ArgumentHelp("Describe the move.", valueName: "text")) var message:
    String?
  @OptionGroup var batches: BatchOptions
  @Option(help: BatchOptions.bakeHelp) var bake: TimeSpan?
  @OptionGroup var waiting: WaitOptions
  @Flag(help: "Allow deletion of more than half of the files.") var deleteAnyway: Bool = false
  @OptionGroup var allowed: AllowOptions
  @OptionGroup(title: "Repository") var repository: ChannelWriterOptions
  @OptionGroup(title: "Connection") var server: ServerOptions

  var target: ChannelReference { ChannelReference(to ?? .stable, of: source.keyspace) }

  func validate() throws {
    guard source == target else { return }
    throw ValidationError(
      "FROM and TO are both \(source.channel): name two channels, as in `promote NAME:staging canary`")
  }

  func run() async throws {
    var options = try waiting.options(
      message: message, deletesAnyway: deleteAnyway, batches: batches, bake: bake)
    options.allowed = try allowed.dangers(among: [.withdrawn, .oldMachines])
    try await release(.promote(from: source.channel, approved: ifVersion), options)
  }

  private static func parse(version text: String) throws -> UInt64 {
    guard case .number(let number)? = VersionSelector(text) else {
      throw ValidationError("give a version such as v12")
    }
    return number.rawValue
  }
}
