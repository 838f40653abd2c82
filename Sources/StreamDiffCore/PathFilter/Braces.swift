/// Expands `{a,b}` in a pattern, as a shell does. Groups may be nested. A group without a comma, a brace in `[ ]` and one
/// after a backslash are ordinary characters.
enum Braces {
  /// - Returns: nothing for a pattern without a group; `nil` if there are more than `limit` alternatives.
  static func alternatives(of pattern: String, limit: Int) -> [String]? {
    var (done, open): ([String], [[Unicode.Scalar]]) = ([], [Array(pattern.unicodeScalars)])
    while let text = open.popLast() {
      guard let marks = firstGroup(in: text) else {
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

  /// The positions of the braces and commas of the group that closes first.
  private static func firstGroup(in text: [Unicode.Scalar]) -> [Int]? {
    var groups: [[Int]] = []
    var index = 0
    while index < text.count {
      switch text[index] {
      case "\\": index += 1
      case "[": index = endOfSet(in: text, from: index)
      case "{": groups.append([index])
      case "," where !groups.isEmpty: groups[groups.count - 1].append(index)
      case "}": if let marks = groups.popLast(), marks.count > 1 { return marks + [index] }
      default: break
      }
      index += 1
    }
    return nil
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
