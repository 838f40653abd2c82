import StreamDiffCore
import StreamDiffDeploy

extension EntryPoints {
  /// Also takes the input for a path, which the line that a machine prints for it must cover.
  static let holdLifts = EntryPoint(
    "hold-lifts", shape: .lines,
    dictionary: ["leave ", "delete ", "#", "*", "/", "{a,b}"].map { Array($0.utf8) },
    seeds: { ["# hotfix\nleave /db.sqlite3\r\n\ndelete /uploads/\n", "var/a b.db"].map { Array($0.utf8) } }
  ) { input, seen in
    do throws(ConfigurationText.Problem) {
      _ = try HoldLifts(parsing: input)
      seen.note("accepted")
    } catch {
      try require(error.detail.utf8.allSatisfy { $0 >= 0x20 }, "the message has a control character")
      seen.note(String(error.detail.suffix(16)))
    }
    let path = Array(input.prefix(1000).split(separator: UInt8(ascii: "/")).joined(separator: "/".utf8))
    guard !path.isEmpty else { return }
    let lifts = try? HoldLifts(parsing: Array("leave \(HoldLifts.pattern(for: path))".utf8))
    try require(
      lifts?.leaves(path, isDatabase: true) == true, "a printed line does not cover its path")
  }
}
