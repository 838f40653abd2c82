/// Recognizes Python's bytecode.
///
/// A pull gives sources new modification times, so Python rewrites the files in `__pycache__`. That is no edit of the tree.
/// But nothing has verified such a file, so no other tree may get it.
enum PythonCache {
  private static let name: [UInt8] = Array("__pycache__".utf8)

  /// Whether a path is a directory `__pycache__`, or lies in one.
  static func contains(_ path: [UInt8]) -> Bool {
    var start = 0
    for end in path.indices where path[end] == UInt8(ascii: "/") {
      if end - start == name.count, path[start..<end].elementsEqual(name) { return true }
      start = end + 1
    }
    return false
  }
}
