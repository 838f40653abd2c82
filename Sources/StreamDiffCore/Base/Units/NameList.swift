/// Names a few items in a sentence, and counts the others.
package enum NameList {
  /// The most paths that a message names.
  package static let maximumPaths: Int = 3

  /// Names the first paths.
  package static func text(_ paths: [[UInt8]]) -> String {
    text(paths.prefix(maximumPaths).map { printable($0) }, of: paths.count)
  }

  /// Such as "a, b and c", or "a, b, c and 2 more".
  package static func text(_ names: [String], of count: Int) -> String {
    var items = names
    if count > names.count { items.append("\(count - names.count) more") }
    guard let last = items.popLast() else { return "" }
    return items.isEmpty ? last : "\(items.joined(separator: ", ")) and \(last)"
  }
}
