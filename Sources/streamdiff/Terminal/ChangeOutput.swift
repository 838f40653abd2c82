import StreamDiffCore
import StreamDiffService

/// The names that `--dry-run` and `--verbose` list.
extension PullResult.Change {
  private var action: String { isDeletion ? "delete" : "write" }

  var json: JSON { .object(JSON.key(path) + [("how", .string(action))]) }
  var plannedText: String { "would \(text)" }
  private var text: String { "\(action)  \(PathText.listed(path))" }

  /// The line of `--verbose`.
  func line(isJSON: Bool) -> String { isJSON ? json.text : text }
}
