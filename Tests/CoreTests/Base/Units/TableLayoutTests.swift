import StreamDiffCore
import Testing

@Suite struct TableLayoutTests {
  private let rows: [[String]] = [
    ["NAME", "N", "DETAILS"], ["web-1", "12", "the check has failed, because the port is in use"],
    ["web-2", "3", "-"],
  ]

  @Test("a narrow table wraps its last column, and a narrower one moves it")
  func shapes() {
    func lines(_ width: Int?) -> [String] { TableLayout(rows, right: [1], width: width).lines() }
    #expect(lines(nil).count == 3 && lines(nil) == lines(80))
    #expect(
      lines(45)[1...2] == ["web-1  12  the check has failed, because the", "           port is in use"])
    #expect(
      lines(40) == [
        "NAME    N", "web-1  12", "  details: the check has failed, because", "           the port is in use",
        "web-2   3",
      ])
    #expect(TableLayout([], width: nil).lines().isEmpty)
  }

  @Test("every width is kept, and no character is lost", arguments: [true, false])
  func fits(hasHeadings: Bool) {
    let cells = [("1", 70), ("2,", 20), ("3", 4), ("語 ", 30)].map { String(repeating: $0.0, count: $0.1) }
    let table = [["NAME", "A VERY LONG HEADING", "", "TEXT"], cells, ["x"]]
    for width in stride(from: 10, through: 220, by: 3) {
      let lines = TableLayout(table, hasHeadings: hasHeadings, width: width).lines()
      #expect(lines.allSatisfy { $0.map(\.terminalCells).reduce(0, +) <= width })
      #expect("123語".map { mark in lines.joined().count { $0 == mark } } == [70, 20, 4, 30])
    }
  }
}
