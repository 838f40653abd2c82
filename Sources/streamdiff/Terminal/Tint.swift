import Glibc

/// The colour of a state. The text must name the state too, because not every reader gets the colour.
enum Tint {
  case good, warning, bad

  /// Returns `text` in this colour if `descriptor` is a terminal that shows colours, and otherwise unchanged.
  func applied(to text: String, on descriptor: Int32) -> String {
    guard !text.isEmpty, Self.isShown(on: descriptor) else { return text }
    return "\u{1B}[\(code)m\(text)\u{1B}[0m"
  }

  /// The parameter of Select Graphic Rendition (ECMA-48 §8.3.117).
  private var code: Int {
    switch self {
    case .good: 32
    case .warning: 33
    case .bad: 31
    }
  }

  /// An empty `NO_COLOR` counts as unset (no-color.org).
  private static func isShown(on descriptor: Int32) -> Bool {
    func variable(_ name: String) -> String { getenv(name).map { String(cString: $0) } ?? "" }
    return isatty(descriptor) == 1 && variable("NO_COLOR").isEmpty && !["", "dumb"].contains(variable("TERM"))
  }
}
