/// Wraps a message for a terminal.
///
/// What a user may copy stays on one line, even if that is too long: a command, flags with their values, quoted text, and a
/// line that begins with "/", as a pattern for an ignore file does.
package enum MessageLayout {
  package static func wrapped(_ message: String, to width: Int) -> String {
    var rows: [String] = []
    for line in message.split(separator: "\n", omittingEmptySubsequences: false) {
      let margin = line.prefix { $0 == " " }
      var row = ""
      for phrase in phrases(of: line[margin.endIndex...]) {
        if row.isEmpty {
          row = margin + phrase
        } else if (row + phrase).reduce(1, { $0 + $1.terminalCells }) <= width {
          row += " " + phrase
        } else {
          rows.append(row)
          row = margin + "  " + phrase
        }
      }
      rows.append(row)
    }
    return rows.joined(separator: "\n")
  }

  /// Splits a line at the spaces at which it may break.
  private static func phrases(of line: Substring) -> [String] {
    if line.hasPrefix("/") { return [String(line)] }
    var phrases: [String] = []
    for word in line.split(separator: " ", omittingEmptySubsequences: false) {
      if let last = phrases.last, continues(last, with: word) {
        phrases[phrases.count - 1] += " " + word
      } else {
        phrases.append(String(word))
      }
    }
    return phrases
  }

  private static func continues(_ phrase: String, with word: Substring) -> Bool {
    func isOpen(_ quote: Character) -> Bool {
      !phrase.replacing("\\'", with: "").count { $0 == quote }.isMultiple(of: 2)
    }
    let words = phrase.split(separator: " ")
    if isOpen("`") || words.first == "streamdiff" || words.first == "sudo" { return true }
    guard phrase.hasPrefix("--") else { return phrase.hasPrefix("'") && isOpen("'") }
    return isOpen("'") || word.hasPrefix("--") || words.last?.hasPrefix("--") == true
  }
}
