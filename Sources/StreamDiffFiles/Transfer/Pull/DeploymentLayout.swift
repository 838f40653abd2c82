import StreamDiffCore

/// The names by which any pull recognizes a deployment's directory. `Deployment` has the whole layout.
package enum DeploymentLayout {
  package static let state: String = ".streamdiff-atomic"
  package static let currentLink: String = "current"
  package static let trees: String = "trees/"
  package static let shared: String = "shared/"
  package static let sharingSign: String = "\(state)/shared/"

  package static func exists(at path: String) -> Bool { PathText.exists("\(path)/\(state)") }
  private static func hasSharedData(at path: String) -> Bool { PathText.exists("\(path)/\(sharingSign)") }

  /// An ordinary pull would take the deployed files for renamed ones, and move them away under running programs.
  static func checkOrdinaryPull(to dest: TransferLocation, _ options: PullOptions) throws(ClientFailure) {
    guard case .path(let path) = dest else { return }
    if !options.isDryRun { try checkOutsideTrees(path) }
    let remedy = "use `deploy`, or choose another directory"
    if hasSharedData(at: path) {
      throw ClientFailure(.refused, "\(path) holds the shared data of a deployment: \(remedy)")
    }
    if options.deletions != .allowed || !options.deletesOtherFiles, exists(at: path) {
      throw ClientFailure(.refused, "\(path) holds a deployment: \(remedy)")
    }
  }

  /// Refuses a path that leads into a deployment's trees or shared data. The last components of the path need not exist.
  package static func checkOutsideTrees(_ path: String) throws(ClientFailure) {
    var rest: String = PathText.resolved(path) ?? path
    while case (let parent, let name) = PathText.split(rest), parent != rest {
      if name.elementsEqual(trees.utf8.dropLast()) && exists(at: parent)
        || name.elementsEqual(shared.utf8.dropLast()) && hasSharedData(at: parent)
      {
        throw ClientFailure(
          .refused,
          "\(path) leads into the trees or the shared data of `deploy`, which must not change: \(Remedy.useDeployment(parent))"
        )
      }
      rest = PathText.resolved(parent) ?? parent
    }
  }

  /// The deployment below the top of a directory that loses its current tree if this path is deleted.
  static func nested(losing path: [UInt8], in content: ComparedContent) -> [UInt8]? {
    guard path.suffix(currentLink.utf8.count + 1).elementsEqual("/\(currentLink)".utf8) else { return nil }
    let directory: [UInt8] = path.dropLast(currentLink.utf8.count)
    return content.record(of: directory + "\(state)/".utf8) == nil ? nil : directory
  }

  /// Whether a path of a tree lies in the state of another deployment.
  package static func isInNestedState(_ path: [UInt8]) -> Bool {
    path.split(separator: UInt8(ascii: "/")).contains { $0.elementsEqual(state.utf8) }
  }
}
