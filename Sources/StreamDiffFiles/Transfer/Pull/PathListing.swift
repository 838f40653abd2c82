import StreamDiffCore

/// Lists paths in a message, so that a large directory such as `.git` does not hide the others.
enum PathListing {
  /// A top directory with more files takes one line.
  private static let filesPerDirectory: Int = 20
  private static let maximumLines: Int = 200

  /// - Parameter paths: in key order.
  static func lines(for paths: [[UInt8]]) -> [String] {
    var lines: [String] = []
    var rest = paths[...]
    while let first = rest.first, lines.count < maximumLines {
      guard let slash = first.firstIndex(of: UInt8(ascii: "/")) else {
        lines.append(printable(rest.removeFirst()))
        continue
      }
      let group = rest.prefix { $0.starts(with: first[...slash]) }
      rest = rest.dropFirst(group.count)
      if group.count > filesPerDirectory {
        lines.append("\(group.count) files in \(printable(first[...slash])), such as \(printable(first))")
      } else {
        lines += group.map { printable($0) }
      }
    }
    return rest.isEmpty ? lines : lines + ["and \(rest.count) more"]
  }
}
