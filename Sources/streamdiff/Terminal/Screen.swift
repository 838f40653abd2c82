import Glibc
import StreamDiffCore
import StreamDiffService

/// Redraws lines on standard output: in place on a terminal, otherwise as one block after the other.
enum Screen {
  static var isTerminal: Bool { isatty(STDOUT_FILENO) == 1 }

  static func draw(_ lines: [String]) {
    guard isTerminal else { return Output.print(lines.joined(separator: "\n") + "\n") }
    let size = size(of: STDOUT_FILENO)
    let (columns, rows) = (size.columns, size.rows - 1)
    var shown = lines.flatMap { wrapped($0, to: columns) }
    if shown.count > rows {
      shown = shown.prefix(max(1, rows - 1)) + ["… and \(shown.count - max(1, rows - 1)) more"]
    }
    // Cursor home; each line clears its rest; then clear below.
    Output.write(Array(("\u{1b}[H" + shown.map { "\($0)\u{1b}[K\n" }.joined() + "\u{1b}[J").utf8))
  }

  /// Splits a line into rows of at most `columns` cells, so that its end stays visible. A `Tint` takes no cells, and ends
  /// with each row, because the next one may not be drawn.
  static func wrapped(_ line: String, to columns: Int) -> [String] {
    var rows = [""]
    var used = 0
    var colour = ""
    for character in line {
      if character == "\u{1b}" {
        colour = String(character)
      } else if !colour.isEmpty, colour.last != "m" {
        colour.append(character)
      } else {
        used += character.terminalCells
        if used > columns {
          if !colour.isEmpty { rows[rows.count - 1] += "\u{1b}[0m" }
          rows.append(colour)
          used = character.terminalCells
        }
      }
      rows[rows.count - 1].append(character)
    }
    return rows
  }

  /// The size of a terminal; 80 by 24 if it reports none.
  static func size(of descriptor: Int32) -> (columns: Int, rows: Int) {
    reportedSize(of: descriptor) ?? (80, 24)
  }

  static func reportedSize(of descriptor: Int32) -> (columns: Int, rows: Int)? {
    var size = winsize()
    guard ioctl(descriptor, UInt(TIOCGWINSZ), &size) == 0, size.ws_col > 0, size.ws_row > 1 else {
      return nil
    }
    return (Int(size.ws_col), Int(size.ws_row))
  }
}
