import StreamDiffCore

/// One line of a file of `[SECTION]` headers, `NAME = VALUE` settings and `#` comments. Double quotes around a value keep
/// its spaces.
package enum SettingsLine: Equatable {
  case section(String)
  case setting(name: String, value: String)

  /// Never quotes the line, which may hold a password.
  package struct Fault: Error, CustomStringConvertible {
    package let description: String

    package init(_ description: String) { self.description = description }
  }

  /// - Parameter section: what a header names, for messages.
  /// - Returns: `nil` for an empty line or a comment.
  package init?(_ text: String, section: String) throws(Fault) {
    let line = ConfigurationText.trimmed(text)
    guard !line.isEmpty, !line.hasPrefix("#") else { return nil }
    let scalars = line.unicodeScalars
    let equals = scalars.firstIndex(of: "=")
    let name = ConfigurationText.trimmed(Substring(scalars[..<(equals ?? scalars.endIndex)]))
    var value = ConfigurationText.trimmed(Substring(scalars[(equals ?? scalars.endIndex)...].dropFirst()))
    let isQuoted = value.count >= 2 && value.hasPrefix("\"") && value.hasSuffix("\"")
    if let advice = ConfigurationText.invisibleCharacter(in: isQuoted ? name : line) {
      throw Fault("\(advice), or put double quotes around a value that needs it")
    }
    if line.hasPrefix("["), line.hasSuffix("]") {
      self = .section(ConfigurationText.trimmed(line.dropFirst().dropLast()))
      return
    }
    guard equals != nil else { throw Fault("expected NAME = VALUE or [\(section)]") }
    if isQuoted {
      value = String(value.dropFirst().dropLast())
    } else if zip(value, value.dropFirst()).contains(where: { $0.isWhitespace && $1 == "#" }),
      !name.hasSuffix("password")
    {
      throw Fault("put a comment on a line of its own, or double quotes around the value")
    }
    guard !value.isEmpty else { throw Fault("the value is empty") }
    self = .setting(name: name, value: value)
  }
}
