/// The words for an estimate, on a terminal and in a log.
package struct ProgressLine: Sendable {
  private static let barColumns: ClosedRange<Int> = 8...24

  private let label: String
  /// Such as "1.2 GB of 13.5 GB"; `nil` for an activity that counts no bytes.
  private let amount: String?
  /// From 0 to 1; `nil` without a total.
  private let share: Double?
  private var rate: String?
  /// The time left, or the time without progress.
  private var time: String?

  package init(_ estimate: ProgressEstimate) {
    let reading = estimate.reading
    guard reading.activity != .waitingForMachines else {
      label = reading.label ?? reading.activity.rawValue
      amount = reading.total > 0 ? "\(reading.done) of \(reading.total)" : nil
      share = reading.total > 0 ? min(1, Double(reading.done) / Double(reading.total)) : nil
      return
    }
    if reading.total > 0 {
      let done = min(reading.done, reading.total)
      let about = reading.isTotalEstimated ? "about " : ""
      amount = "\(readable(bytes: done)) of \(about)\(readable(bytes: reading.total))"
      share = Double(done) / Double(reading.total)
    } else {
      (amount, share) = (reading.done > 0 ? readable(bytes: reading.done) : nil, nil)
    }
    var label = reading.activity.rawValue
    switch estimate.pace {
    case .unknown(let elapsed):
      if amount == nil, elapsed >= .seconds(1) { label += " (\(Self.clock(elapsed)))" }
    case .moving(let bytesPerSecond, let left):
      rate = "\(readable(bytes: UInt64(min(bytesPerSecond, 1e18))))/s"
      time = left.map { "\(Self.clock($0)) left" }
    case .stalled(let elapsed): time = "no progress for \(Self.clock(elapsed))"
    }
    self.label = label
  }

  private var percentage: String? { share.map { "\(Int($0 * 100)) %" } }

  /// Such as "receiving: 1.2 GB of 13.5 GB, 8 %, 40.0 MB/s, 5:08 left".
  package var forLog: String {
    let figures = [amount, percentage, rate, time].compactMap(\.self)
    return figures.isEmpty ? label : "\(label): \(figures.joined(separator: ", "))"
  }

  /// A narrow terminal loses the bar first, then the rate, then the percentage.
  package func forTerminal(columns: Int) -> String {
    let choices = [[amount, percentage, rate, time], [amount, percentage, time], [amount, time]]
    let lines = choices.map { ([label] + $0.compactMap(\.self)).joined(separator: "  ") }
    let width = min(columns - lines[0].count - "  []".count, Self.barColumns.upperBound)
    guard let share, Self.barColumns.contains(width) else {
      return lines.first { $0.count <= columns } ?? String(lines[lines.count - 1].prefix(max(0, columns)))
    }
    let filled = Int(share * Double(width))
    return
      "\(lines[0])  [\(String(repeating: "#", count: filled))\(String(repeating: "-", count: width - filled))]"
  }

  /// "0:07", "12:30" or "1:02:03".
  private static func clock(_ time: Duration) -> String {
    let seconds = time.components.seconds
    func padded(_ number: Int64) -> String { number < 10 ? "0\(number)" : "\(number)" }
    let minutes = seconds < 3600 ? "\(seconds / 60)" : "\(seconds / 3600):\(padded(seconds / 60 % 60))"
    return "\(minutes):\(padded(seconds % 60))"
  }
}
