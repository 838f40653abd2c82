/// Aligns rows of printable text in columns, within a width and without cutting anything off.
///
/// A table that is too wide wraps its last column. If that leaves too little space, the widest columns move below their row:
///
///     MACHINE           STATE   CHANNEL  RUNS
///     web-1:/srv/site   failed  stable   v11
///       details: exec of v12: nginx: configuration file test failed
package struct TableLayout {
  /// Adds escape sequences to a cell's text, or to one line of it.
  package typealias Style = (_ text: String, _ row: Int, _ column: Int) -> String

  private static let gap: Int = 2
  /// Text that is wrapped to fewer cells than this is hard to read.
  private static let narrowestWrap: Int = 32

  private let rows: [[String]]
  private let right: Set<Int>
  private let hasHeadings: Bool
  private let width: Int
  private var widths: [Int] = []
  /// The columns that are printed below their row.
  private var moved: [Int] = []

  /// - Parameters:
  ///   - right: the right-aligned columns.
  ///   - minor: the columns that move first.
  ///   - width: in terminal cells; `nil` keeps each row on one line.
  package init(
    _ rows: [[String]], right: Set<Int> = [], minor: Set<Int> = [], hasHeadings: Bool = true, width: Int?
  ) {
    self.rows = rows
    self.right = right
    self.hasHeadings = hasHeadings
    self.width = width ?? .max
    for row in rows {
      for (column, cell) in row.enumerated() {
        if column == widths.count { widths.append(0) }
        widths[column] = max(widths[column], length(of: cell))
      }
    }
    if excess > 0 { fit(movingFirst: minor) }
  }

  package func lines(style: Style = { text, _, _ in text }) -> [String] {
    rows.indices.flatMap { alignedLines(of: $0, style) + movedLines(of: $0, style) }
  }

  private var kept: [Int] { widths.indices.filter { !moved.contains($0) } }
  private var excess: Int { max(0, kept.reduce(-Self.gap) { $0 + Self.gap + widths[$1] }) - width }

  private mutating func fit(movingFirst minor: Set<Int>) {
    let last = widths.count - 1
    if last > 0, widths[last] - excess >= Self.narrowestWrap {
      widths[last] -= excess
      return
    }
    // A very long name gets a line of its own, so that the columns after it can stay.
    widths[0] = rows.compactMap(\.first).map(length).filter { $0 <= width * 3 / 5 }.max() ?? 0
    func rank(_ column: Int) -> (Int, Int, Int) { (minor.contains(column) ? 1 : 0, widths[column], column) }
    for column in widths.indices.dropFirst().sorted(by: { rank($0) > rank($1) }) where excess > 0 {
      moved.append(column)
    }
    for column in moved.reversed() where excess + Self.gap + widths[column] <= 0 {
      moved.removeAll { $0 == column }
    }
    moved.sort()
  }

  private func alignedLines(of row: Int, _ style: Style) -> [String] {
    let columns = kept.filter { $0 < rows[row].count }
    var lines: [String] = []
    var line = ""
    for column in columns {
      var cell = rows[row][column]
      if column > 0 { line += Self.spaces(Self.gap) }
      if length(of: cell) > widths[column] {
        let parts = Self.wrap(cell, to: column == 0 ? width : widths[column]).map { style($0, row, column) }
        if column == columns.last {
          return lines + Self.hang(parts, after: line, indent: column == 0 ? 0 : width - widths[column])
        }
        lines += parts
        cell = ""
      }
      let space = Self.spaces(widths[column] - length(of: cell))
      let text = style(cell, row, column)
      line += right.contains(column) ? space + text : column == columns.last ? text : text + space
    }
    return lines + [line]
  }

  private func movedLines(of row: Int, _ style: Style) -> [String] {
    if hasHeadings, row == 0 { return [] }
    let labels = moved.map { column in
      hasHeadings && column < rows[0].count && !rows[0][column].isEmpty
        ? "\(rows[0][column].lowercased()): " : ""
    }
    let indent = Self.gap + (labels.map(length).filter { $0 <= width / 2 }.max() ?? 0)
    return zip(moved, labels).flatMap { column, label -> [String] in
      guard column < rows[row].count, !["", "-"].contains(rows[row][column]) else { return [] }
      let parts = Self.wrap(rows[row][column], to: width - indent).map { style($0, row, column) }
      let start = Self.spaces(Self.gap) + label
      guard length(of: start) <= indent else {
        return Self.wrap(start, to: width) + parts.map { Self.spaces(indent) + $0 }
      }
      return Self.hang(parts, after: start + Self.spaces(indent - length(of: start)), indent: indent)
    }
  }

  /// Without a width the reader is a program, which counts characters.
  private func length(of text: String) -> Int {
    width == .max ? text.count : text.reduce(0) { $0 + $1.terminalCells }
  }

  private static func hang(_ parts: [String], after start: String, indent: Int) -> [String] {
    parts.enumerated().map { ($0.offset == 0 ? start : spaces(indent)) + $0.element }
  }

  /// Breaks at a space, or else after a comma, or else within a word.
  package static func wrap(_ text: String, to width: Int) -> [String] {
    var lines: [String] = []
    var rest = text[...]
    while !rest.isEmpty {
      var used = 0
      var line = rest.prefix { character in
        defer { used += character.terminalCells }
        return used == 0 || used + character.terminalCells <= width
      }
      if line.endIndex < rest.endIndex, rest[line.endIndex] != " " {
        if let space = line.drop(while: { $0 == " " }).lastIndex(of: " ") {
          line = line[..<space]
        } else if let comma = line.lastIndex(of: ",") {
          line = line[...comma]
        }
      }
      lines.append(String(line))
      rest = rest[line.endIndex...].drop { $0 == " " }
    }
    return lines
  }

  private static func spaces(_ count: Int) -> String { String(repeating: " ", count: count) }
}

extension Character {
  /// The cells that this character takes on a terminal: two for emoji and the main East Asian blocks (UAX #11).
  package var terminalCells: Int {
    guard !isASCII, let scalar = unicodeScalars.first else { return 1 }
    switch scalar.value {
    case 0x1100...0x115F, 0x2E80...0xA4CF, 0xAC00...0xD7A3, 0xF900...0xFAFF, 0xFE30...0xFE6F, 0xFF01...0xFF60,
      0xFFE0...0xFFE6, 0x20000...0x3FFFD:
      return 2
    default: return scalar.properties.isEmojiPresentation || unicodeScalars.contains("\u{FE0F}") ? 2 : 1
    }
  }
}
