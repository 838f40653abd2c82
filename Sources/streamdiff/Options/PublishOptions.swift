import ArgumentParser
import StreamDiffCore
import StreamDiffService

/// The options of a push that concern versions.
struct PublishOptions: ParsableArguments {
  @Flag(help: "Publish the push as one version. The keyspace remembers this.") var atomic = false
  @Option(
    help: ArgumentHelp(
      "Publish only if the newest version has this root, or if there is none. Exits with 5 otherwise.",
      valueName: "hex|none"))
  var ifRoot: String?
  @Option(help: ArgumentHelp("Give the version this name.", valueName: "name")) var tag: String?
  @Option(help: ArgumentHelp("Describe the version in `version log`.", valueName: "text"))
  var message: String?

  func validate() throws {
    if let ifRoot, condition == nil {
      throw ValidationError(
        "--if-root \(ifRoot): give a root of 64 hexadecimal digits (see `version log --json`), or none")
    }
    if let tag, VersionTag(tag) == nil { throw ValidationError("--tag: \(VersionTag.rule)") }
  }

  func apply(to options: inout PushOptions) {
    options.isAtomic = atomic
    options.ifRoot = condition ?? .any
    options.tag = tag.flatMap { VersionTag($0) }
    options.message = message.map { VersionNote.fitting(message: $0, warn: Output.complain) }
  }

  /// Mentions channels at a keyspace's first version, when it has none that the push could miss. Many keyspaces never need
  /// one, so only a person at a terminal is told.
  func mentionChannels(after version: PublishedVersion) {
    guard Output.isTerminal, tag == nil, version.number == 1, version.isNew else { return }
    Output.complain(
      "v1 is on no channel: if machines are to follow stable, use `publish`, or for keys `version tag v1 stable`"
    )
  }

  private var condition: RootCondition? {
    ifRoot == "none" ? .absent : ifRoot.flatMap { Digest(hex: $0) }.map { .root($0) }
  }
}
