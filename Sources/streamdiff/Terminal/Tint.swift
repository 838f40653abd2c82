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
    return isatty(descriptor) == 1 && variable("NO_COLOR").isEmpty
      && !["", "dumb"].contains(variable("TERM"))
  }
}

extension Tint {
  /// The colour of the state of a machine, a member, a gate or a certificate. A reason may follow the state after a colon.
  init?(state: String) {
    switch state.prefix(while: { $0 != ":" }) {
    case "current", "ok", "leader", "follower", "open", "valid": self = .good
    case "behind", "held", "silent", "warning", "needs a copy", "closed": self = .warning
    case "failed", "critical", "no answer", "not serving", "full", "expired", "revoked": self = .bad
    default: return nil
    }
  }

  /// Colours each word of `text` that is a state, as in "2 failed, 1 current".
  static func states(in text: String, on descriptor: Int32 = STDOUT_FILENO) -> String {
    text.split(separator: " ", omittingEmptySubsequences: false).map { word -> String in
      let state = String(word.prefix { $0 != "," })
      return (Tint(state: state)?.applied(to: state, on: descriptor) ?? state) + word.dropFirst(state.count)
    }.joined(separator: " ")
  }
}
