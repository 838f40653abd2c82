import Glibc
import StreamDiffCore

/// Aligns rows of words in columns. On a terminal the table fits the width, and states have colours. Anywhere else each row
/// is one plain line, for scripts.
enum TextTable {
  /// - Parameters:
  ///   - rows: printable text without colours. The columns headed "state", "states" or "health" get them here.
  ///   - right: indices of right-aligned columns.
  ///   - minor: the columns that a narrow terminal first moves below their row.
  ///   - otherStates: the colour of the states that `Tint(state:)` does not know.
  ///   - descriptor: where the lines will be written.
  static func lines(
    _ rows: [[String]], right: Set<Int> = [], minor: Set<Int> = [], hasHeadings: Bool = true,
    otherStates: Tint? = nil, on descriptor: Int32 = STDOUT_FILENO
  ) -> [String] {
    let width = isatty(descriptor) == 1 ? Screen.size(of: descriptor).columns : nil
    let layout = TableLayout(rows, right: right, minor: minor, hasHeadings: hasHeadings, width: width)
    guard width != nil, hasHeadings, let headings = rows.first?.map({ $0.lowercased() }) else {
      return layout.lines()
    }
    return layout.lines { text, row, column in
      guard row > 0, column < headings.count else { return text }
      return switch headings[column] {
      case "state", "health":
        (Tint(state: rows[row][column]) ?? otherStates)?.applied(to: text, on: descriptor) ?? text
      case "states": Tint.states(in: text, on: descriptor)
      default: text
      }
    }
  }
}
