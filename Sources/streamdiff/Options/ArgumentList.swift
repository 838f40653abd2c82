/// Builds a command line from parsed values, for a unit or a hint.
struct ArgumentList {
  private(set) var words: [String]

  init(_ words: [String] = []) { self.words = words }

  mutating func add(_ flag: String, if isSet: Bool) { if isSet { words.append(flag) } }

  mutating func add(_ option: String, _ value: (some CustomStringConvertible)?) {
    guard let text = value?.description else { return }
    words += text.hasPrefix("-") ? ["\(option)=\(text)"] : [option, text]
  }

  mutating func add(_ option: String, each values: [String]) { for value in values { add(option, value) } }
}
