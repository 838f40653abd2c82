import StreamDiffService

extension MisplacedPatterns {
  /// - Parameter subdirectory: where the tree is within `location`.
  static func warn(of patterns: [String], in location: LocationArgument, subdirectory: String = "") {
    guard case .path(let path)? = location.local else { return }
    let tree = subdirectory.isEmpty ? path : "\(path)/\(subdirectory)"
    for warning in warnings(about: patterns, in: tree, named: "--exclude") { Output.complain(warning) }
  }
}
