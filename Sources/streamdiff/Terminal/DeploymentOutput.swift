import StreamDiffCore
import StreamDiffService

/// What `deploy` adds to the output of a pull.
enum DeploymentOutput {
  static func members(_ tree: DeployedTree?) -> [(String, JSON)] {
    guard let tree else { return [("switched", .bool(false))] }
    return [("switched", .bool(tree.isNew)), ("tree", .string(PathText.display(tree.path)))]
      + (tree.activationFailure.map {
        [("exec_failure", .string($0)), ("rolled_back", .bool(tree.isRolledBack))]
      } ?? [])
  }

  static func text(_ tree: DeployedTree?) -> String {
    guard let tree else { return "current stays as it is, because the new tree is incomplete" }
    return "current \(tree.isNew ? "now leads" : "still leads") to \(PathText.display(tree.path))"
  }

  /// - Parameter hasHealth: whether the failure says itself which command has failed.
  static func complain(about tree: DeployedTree?, hasHealth: Bool) {
    guard let failure = tree?.activationFailure else { return }
    let next =
      tree?.isRolledBack == true
      ? "rolled back to the last good tree, but not its shared data" : "the next round or pull runs it again"
    Output.complain(
      hasHealth ? "the service failed: \(failure); \(next)" : "--exec failed (\(failure)); \(next)")
  }

  /// The result of a pull that found an unfinished push, or was not allowed to switch.
  static func json(refusal: ClientFailure) -> JSON {
    .object([
      ("switched", .bool(false)), ("unfinished_push", .bool(refusal.cause == .unfinishedPush)),
      ("refused", .string(refusal.detail)),
    ])
  }
}
