import Glibc
import StreamDiffCore
import StreamDiffService

/// A line on the terminal with progress, rate and time left.
enum ProgressBar {
  struct Reading {
    /// Bytes.
    var done: UInt64
    /// Bytes; 0: unknown.
    var total: UInt64
  }

  /// The work whose progress is shown.
  enum Work: Sendable {
    case transfer(TransferPhase)
    case checking(DirectoryCheck.Meter)
    case reading(ReadingMeter)
    case downloading(@Sendable () -> UInt64)

    var reading: Reading {
      switch self {
      case .transfer(.scan(let meter)): Reading(done: meter.bytes.done, total: meter.bytes.total)
      case .transfer(.sending(let meter, let all, let log)):
        // Encoded operations are slightly larger than their keys and values.
        log.isFull
          ? Reading(done: min(meter.rebuiltBytes, all), total: all)
          : Reading(done: meter.rebuiltBytes, total: 0)
      case .transfer(.receiving(let meter)): Reading(done: meter.rebuiltBytes, total: 0)
      case .transfer(.uploading(let meter, let all)):
        Reading(done: all > 0 ? min(meter.rebuiltBytes, all) : meter.rebuiltBytes, total: all)
      case .checking(let meter): Reading(done: meter.done, total: meter.total)
      case .reading(let meter): meter.reading
      case .downloading(let bytes): Reading(done: bytes(), total: 0)
      }
    }

    var label: String {
      switch self {
      case .transfer(.scan), .reading: "reading"
      case .transfer(.sending): "sending"
      case .transfer(.receiving), .downloading: "receiving"
      case .transfer(.uploading): "uploading"
      case .checking: "checking"
      }
    }
  }

  /// Runs `body` and draws its progress ten times a second if standard error is a terminal. Clears the line at the end.
  static func show<Value>(
    _ work: Work, isOn: Bool, during body: () async throws -> Value
  ) async rethrows -> Value {
    guard isOn, Output.isTerminal else { return try await body() }
    let painter = Task {
      let clock = ContinuousClock()
      // A push that continues with changed files has sent some bytes before this start.
      let (start, before) = (clock.now, work.reading.done)
      while !Task.isCancelled {
        let (reading, seconds) = (work.reading, start.duration(to: clock.now).seconds)
        paint(
          work.label, reading, rate: seconds > 0 ? max(0, Double(reading.done) - Double(before)) / seconds : 0
        )
        try? await Task.sleep(for: .milliseconds(100))
      }
    }
    defer {
      painter.cancel()
      Output.note("\r\u{1b}[K")
    }
    return try await body()
  }

  private static func paint(_ label: String, _ reading: Reading, rate: Double) {
    guard !Task.isCancelled else { return }
    Output.note("\r\u{1b}[K\(String(line(label, reading, rate: rate).prefix(columns() - 1)))")
  }

  static func line(_ label: String, _ reading: Reading, rate: Double) -> String {
    let speed = "\(readable(bytes: UInt64(rate)))/s"
    guard reading.total > 0 else { return "\(label)  \(readable(bytes: reading.done))  \(speed)" }
    let done = min(1, Double(reading.done) / Double(reading.total))
    let filled = Int(done * 24)
    let bar = String(repeating: "#", count: filled) + String(repeating: "-", count: 24 - filled)
    let left = rate > 0 ? Double(reading.total - min(reading.done, reading.total)) / rate : 0
    return "\(label) [\(bar)] \(Int(done * 100)) %  \(readable(bytes: reading.done)) of "
      + "\(readable(bytes: reading.total))  \(speed)  \(clock(left)) left"
  }

  private static func clock(_ seconds: Double) -> String {
    let whole = Int(min(seconds.rounded(.up), 359_999))
    let (minutes, rest) = (whole / 60, whole % 60)
    return "\(minutes):\(rest < 10 ? "0" : "")\(rest)"
  }

  private static func columns() -> Int {
    var size = winsize()
    guard ioctl(STDERR_FILENO, UInt(TIOCGWINSZ), &size) == 0, size.ws_col > 10 else { return 80 }
    return Int(size.ws_col)
  }
}
