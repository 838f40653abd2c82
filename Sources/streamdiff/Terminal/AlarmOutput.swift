import StreamDiffCore

extension Alarm {
  /// The problem, and the remedy below it.
  func lines(remark: String? = nil) -> [String] {
    [
      "alarm    \(Tint.states(in: level.rawValue)): \(printable(problem.utf8))\(remark.map { " (\($0))" } ?? "")",
      "         \(printable(remedy.utf8))",
    ]
  }
}
