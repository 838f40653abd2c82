import StreamDiffCore

/// The names by which any pull recognizes a deployment's directory. `Deployment` has the whole layout.
enum DeploymentLayout {
  static let state: String = ".streamdiff-atomic"
  static let currentLink: String = "current"
  static let trees: String = "trees/"

  /// The deployment below the top of a directory that loses its current tree if this path is deleted.
  static func nested(losing path: [UInt8], in content: ComparedContent) -> [UInt8]? {
    guard path.suffix(currentLink.utf8.count + 1).elementsEqual("/\(currentLink)".utf8) else { return nil }
    let directory: [UInt8] = path.dropLast(currentLink.utf8.count)
    return content.record(of: directory + "\(state)/".utf8) == nil ? nil : directory
  }

  /// Whether a path of a tree lies in the state of another deployment.
  static func isInNestedState(_ path: [UInt8]) -> Bool {
    path.split(separator: UInt8(ascii: "/")).contains { $0.elementsEqual(state.utf8) }
  }

  /// Turns a path within a deployment into one within its tree; `nil` for a path outside the trees.
  static func pathInTree(of path: [UInt8]) -> [UInt8]? {
    guard path.starts(with: trees.utf8) else { return nil }
    return Array(path.dropFirst(trees.utf8.count).drop { $0 != UInt8(ascii: "/") }.dropFirst())
  }
}
