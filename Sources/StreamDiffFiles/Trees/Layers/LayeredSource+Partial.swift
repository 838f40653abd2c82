import StreamDiffCore

extension LayeredSource {
  /// Takes back the changes of a partial patch that would not leave a valid directory tree: the deletion of a directory,
  /// which may hold files that the patch does not know, and a new path whose name is taken or whose parent is missing. The
  /// comparison that follows makes these changes. Blocks.
  func withoutConflicts() throws -> LayeredSource {
    var omitted: Set<[UInt8]> = []
    func exists(_ path: [UInt8]) throws -> Bool {
      let content: any SyncContent = omitted.contains(path) ? base : self
      return try content.hasRecord(of: path)
    }
    var added: [[UInt8]] = []
    try forEachDifference { operations in
      for operation in operations where DirectoryKey.isRecord(operation.key) {
        let path = Array(operation.key.dropLast())
        if operation.change == .delete, DirectoryKey.isDirectory(path) { omitted.insert(path) }
        if operation.change != .delete, operation.expectation == .absent, !path.isEmpty { added.append(path) }
      }
    }
    // A directory precedes what it holds.
    for path in added {
      let parent = BytePath(path).parent
      let rival = DirectoryKey.isDirectory(path) ? Array(path.dropLast()) : path + [UInt8(ascii: "/")]
      if try exists(rival) || !parent.isEmpty && !exists(parent) { omitted.insert(path) }
    }
    return omitted.isEmpty ? self : try replacingLayer(by: layer.without(omitted))
  }
}
