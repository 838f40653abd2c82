/// Expands `{a,b}` in a pattern, as a shell does. Groups may be nested. A group without a comma, a brace in `[ ]` and one
/// after a backslash are ordinary characters.
package enum Braces {
  /// - Returns: nothing for a pattern without a group; `nil` if there are more than `limit` alternatives.
  package static func alternatives(of pattern: String, limit: Int) -> [String]? {
    var (done, open): ([String], [[Unicode.Scalar]]) = ([], [Array(pattern.unicodeScalars)])
    while let text = open.popLast() {
      guard let marks = groups(in: text).closed.first(where: { $0.count > 2 }) else {
        done.append(String(String.UnicodeScalarView(text)))
        continue
      }
      let (before, after) = (text[..<marks[0]], text[(marks[marks.count - 1] + 1)...])
      for (start, end) in zip(marks, marks.dropFirst()).reversed() {
        open.append(Array(before + text[(start + 1)..<end] + after))
      }
      guard done.count + open.count <= limit else { return nil }
    }
    return done.count == 1 ? [] : done
  }

  /// Why the braces of a pattern probably do not mean what its author wants.
  package static func doubt(about pattern: String) -> String? {
    let text: [Unicode.Scalar] = Array(pattern.unicodeScalars)
    let (closed, open) = groups(in: text)
    if open.contains(where: { $0.count > 1 }) { return "a brace is not closed" }
    for marks in closed {
      if marks.dropFirst().dropLast().contains(where: { text[$0 + 1] == " " }) {
        return "the space after a comma is part of the name"
      }
      if marks.count == 2, (marks[0]..<marks[1]).contains(where: { text[$0] == "." && text[$0 + 1] == "." }) {
        return "a range is not expanded; write [1-3] or {1,2,3}"
      }
    }
    return nil
  }

  /// The positions of the braces and commas of each group. The closed ones are in the order of their ends.
  private static func groups(in text: [Unicode.Scalar]) -> (closed: [[Int]], open: [[Int]]) {
    var (closed, open): ([[Int]], [[Int]]) = ([], [])
    var index = 0
    while index < text.count {
      switch text[index] {
      case "\\": index += 1
      case "[": index = endOfSet(in: text, from: index)
      case "{": open.append([index])
      case "," where !open.isEmpty: open[open.count - 1].append(index)
      case "}": if let marks = open.popLast() { closed.append(marks + [index]) }
      default: break
      }
      index += 1
    }
    return (closed, open)
  }

  private static func endOfSet(in text: [Unicode.Scalar], from start: Int) -> Int {
    var index: Int = start + 1
    if index < text.count, text[index] == "!" || text[index] == "^" { index += 1 }
    // A "]" at the start of the set stands for itself.
    repeat {
      index += index < text.count && text[index] == "\\" ? 2 : 1
    } while index < text.count && text[index] != "]"
    return index
  }
}
