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
      throw ValidationError("--if-root \(ifRoot): give a root of 64 hexadecimal digits, or none")
    }
    if tag?.isEmpty == true { throw ValidationError("--tag needs a name") }
  }

  func apply(to options: inout PushOptions) {
    options.isAtomic = atomic
    options.ifRoot = condition
    options.tag = tag
    options.message = message
  }

  private var condition: RootCondition? {
    ifRoot == "none" ? .absent : ifRoot.flatMap { Digest(hex: $0) }.map { .root($0) }
  }
}
