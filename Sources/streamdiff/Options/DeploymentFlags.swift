import ArgumentParser
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

/// The flags of `pull --atomic`.
struct DeploymentFlags: ParsableArguments {
  private static let commandTimeout = Duration.seconds(600)

  @Flag(help: "Build and verify a new tree, then switch the link DEST/current to it.") var atomic = false
  @Option(help: ArgumentHelp("Trees to keep, including the current one. (default: 2)", valueName: "count"))
  var keep: Int?
  @Option(
    help: ArgumentHelp(
      "Run after a switch, and again until it succeeds, with STREAMDIFF_VERSION, STREAMDIFF_ROOT and STREAMDIFF_TREE set.",
      valueName: "command"))
  var exec: String?

  func validate() throws {
    guard atomic || keep == nil && exec == nil else {
      throw ValidationError("\(keep == nil ? "--exec" : "--keep") needs --atomic")
    }
    if let keep, keep < 1 { throw ValidationError("--keep \(keep): choose at least 1, for the current tree") }
  }

  var options: DeploymentOptions? {
    guard atomic else { return nil }
    var options = DeploymentOptions()
    if let keep { options.keptTrees = keep }
    if let exec { options.activate = { try await Self.run(exec, for: $0) } }
    return options
  }

  private static func run(_ command: String, for tree: DeployedTree) async throws {
    let values = ["VERSION=\(tree.version.map(String.init) ?? "")", "ROOT=\(tree.root)", "TREE=\(tree.path)"]
    let process = try ShellCommand(command, variables: values.map { "STREAMDIFF_" + $0 })
    let ended: Void? = try await withDeadline(.now + commandTimeout) { try await process.wait() }
    if ended == nil { throw ClientFailure(.failed, "killed after \(TimeSpan(commandTimeout))") }
  }
}
