import ArgumentParser

/// Builds a command line from parsed values: for a preset of another command, for a unit, or for a hint.
struct ArgumentList {
  private(set) var words: [String]

  init(_ words: [String] = []) { self.words = words }

  mutating func add(_ flag: String, if isSet: Bool) { if isSet { words.append(flag) } }

  mutating func add(_ option: String, _ value: (some CustomStringConvertible)?) {
    guard let text = value?.description else { return }
    words += text.hasPrefix("-") ? ["\(option)=\(text)"] : [option, text]
  }

  mutating func add(_ option: String, each values: [String]) { for value in values { add(option, value) } }

  /// Parses the words as another command, and reports a mistake as one in the command that the user has typed.
  func parsed<Command: ParsableCommand>(as command: Command.Type, path: String) throws(ValidationError)
    -> Command
  {
    do { return try Command.parse(words + ["--", path]) } catch {
      throw ValidationError(Command.message(for: error))
    }
  }
}
