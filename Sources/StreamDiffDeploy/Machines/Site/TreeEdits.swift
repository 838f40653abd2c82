import StreamDiffCore

/// The entries of a tree that someone has written to, removed or given another mode since a pull verified it.
package struct TreeEdits: Hashable, Sendable, CustomStringConvertible {
  private static let listedPaths: Int = 3
  private static let pathBytes: Int = 60

  private let examples: [String]
  private let count: Int

  /// - Parameter paths: empty if they are unknown, as for a removed file of a tree whose seal has no paths.
  package init(_ paths: [[UInt8]]) {
    count = paths.count
    examples = paths.prefix(Self.listedPaths).map { path in
      let text = path.isEmpty ? "./" : MachineReport.fit(path, into: Self.pathBytes)
      return path.count > Self.pathBytes ? text + "…" : text
    }
  }

  /// Such as "edited: app.log, conf/ and 2 more".
  package var description: String {
    guard !examples.isEmpty else { return "some files were edited or removed" }
    let more = count > examples.count ? " and \(count - examples.count) more" : ""
    return "edited: \(examples.joined(separator: ", "))\(more)"
  }

  var warning: MachineWarning {
    MachineWarning(.editedTree, paths: examples, hasMore: count > examples.count)
  }

  /// The description, with the remedy.
  package var advice: String { "\(self); --shared or --exclude allows edits of a path" }
}
