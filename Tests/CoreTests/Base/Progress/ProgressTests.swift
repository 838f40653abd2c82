import StreamDiffCore
import Testing

@Suite struct ProgressTests {
  private static let megabyte: UInt64 = 1_000_000

  /// The estimate after readings of so many megabytes, one each second.
  private func estimate(_ done: [UInt64], of total: UInt64, _ activity: ProgressReading.Activity = .receiving)
    -> ProgressEstimate
  {
    let readings = done.map { ProgressReading(activity, done: $0 * Self.megabyte, of: total * Self.megabyte) }
    var estimate = ProgressEstimate(readings[0], window: .seconds(30), now: .zero)
    for (second, reading) in readings.enumerated().dropFirst() {
      estimate.add(reading, now: .seconds(second))
    }
    return estimate
  }

  private func log(_ done: [UInt64], of total: UInt64, _ activity: ProgressReading.Activity = .receiving)
    -> String
  {
    ProgressLine(estimate(done, of: total, activity)).forLog
  }

  // MARK: The estimate

  @Test("a line has the phase, the total, the rate and the time left")
  func wholeLine() {
    #expect(log([0, 40, 80], of: 13_500) == "receiving: 80.0 MB of 13.5 GB, 0 %, 40.0 MB/s, 5:36 left")
    #expect(log([0, 1], of: 3724) == "receiving: 1.0 MB of 3.7 GB, 0 %, 1.0 MB/s, 1:02:03 left")
  }

  @Test("a line claims nothing that is unknown")
  func partialLines() {
    #expect(log([0, 40], of: 0) == "receiving: 40.0 MB, 40.0 MB/s")
    #expect(log([50], of: 100) == "receiving: 50.0 MB of 100.0 MB, 50 %")
    #expect(log([0, 101], of: 100) == "receiving: 100.0 MB of 100.0 MB, 100 %, 101.0 MB/s")
    #expect(log([0], of: 0, .comparing) == "comparing")
    #expect(log(Array(repeating: 0, count: 76), of: 0, .waitingForLock) == "waiting for the lock (1:15)")
  }

  @Test("the rate forgets what is older than the window")
  func recentRate() {
    let done: [UInt64] = [0, 1000] + (1...60).map { 1000 + $0 }
    #expect(estimate(done, of: 1100).pace == .moving(bytesPerSecond: 1e6, left: .seconds(40)))
  }

  @Test("what an earlier run has done does not count for the rate")
  func resumed() {
    #expect(estimate([900, 901], of: 1000).pace == .moving(bytesPerSecond: 1e6, left: .seconds(99)))
  }

  @Test("a stalled transfer has no time left until it moves again")
  func stall() {
    let stalled: [UInt64] = [0] + Array(repeating: 50, count: 46)
    #expect(log(stalled, of: 100) == "receiving: 50.0 MB of 100.0 MB, 50 %, no progress for 0:45")
    #expect(estimate(Array(stalled.prefix(12)), of: 100).pace == .stalled(for: .seconds(10)))
    #expect(estimate(stalled + [73], of: 100).pace == .moving(bytesPerSecond: 5e5, left: .seconds(54)))
  }

  @Test(
    "another phase, or one that starts over, does not inherit the rate",
    arguments: [ProgressReading(.writing, done: 90_000_000, of: 1 << 30), .init(.receiving, done: 1, of: 9)])
  func restart(next: ProgressReading) {
    var estimate = estimate([0, 40, 80], of: 100)
    estimate.add(next, now: .seconds(3))
    #expect(estimate.pace == .unknown(for: .zero))
  }

  @Test("a peer's absurd total does not overflow the time left")
  func hugeTotal() {
    var estimate = ProgressEstimate(ProgressReading(.receiving, of: .max), window: .seconds(30), now: .zero)
    estimate.add(ProgressReading(.receiving, done: 1, of: .max), now: .seconds(1))
    #expect(ProgressLine(estimate).forLog.hasSuffix("2500:00:00 left"))
  }

  // MARK: The terminal

  @Test("a line fits any width, and keeps the total and the time left in 80 columns")
  func widths() {
    for activity in [ProgressReading.Activity.receiving, .receivingPatch, .readingBase] {
      let line = ProgressLine(estimate([100_000, 100_100], of: 900_000, activity))
      #expect((0...140).allSatisfy { line.forTerminal(columns: $0).count <= $0 })
      let words = line.forTerminal(columns: 79).split(separator: " ")
      #expect(words.contains("900.0") && words.contains("2:13:19"))
    }
    let line = ProgressLine(estimate([0, 50], of: 100))
    #expect(
      line.forTerminal(columns: 71)
        == "receiving  50.0 MB of 100.0 MB  50 %  50.0 MB/s  0:01 left  [####-----]")
    #expect(line.forTerminal(columns: 45) == "receiving  50.0 MB of 100.0 MB  0:01 left")
  }

  // MARK: The log

  @Test("a line is due after every 30 s of work, also if each phase is shorter")
  func schedule() {
    var schedule = ProgressSchedule(every: ProgressSchedule.defaultInterval)
    var lines: [Int] = []
    for second in 0...95 {
      if second.isMultiple(of: 7) { schedule.pause(now: .seconds(second)) }
      schedule.resume(now: .seconds(second))
      if schedule.takeLine(now: .seconds(second)) { lines.append(second) }
    }
    #expect(lines == [30, 60, 90])
  }

  @Test("the time between phases brings no line, and a suspended process only one")
  func gaps() {
    var schedule = ProgressSchedule(every: .seconds(30))
    schedule.resume(now: .zero)
    schedule.pause(now: .seconds(5))
    schedule.resume(now: .seconds(600))
    let due = [624, 625, 900, 901].map { schedule.takeLine(now: .seconds($0)) }
    #expect(due == [false, true, true, false])
  }

  // MARK: The total of a comparison

  @Test("a pull that only adds knows its total")
  func additions() {
    var count = ArrivalCount()
    (count.source, count.heldBytes) = ((10, 1000), 300)
    count.add(puts: 1, bytes: 100)
    #expect(count.reading == ProgressReading(.receiving, done: 100, of: 700))
  }

  @Test("the total of an outline is estimated from the keyspace, and then from what has arrived")
  func outline() {
    var count = ArrivalCount()
    count.source = (10_000, 1_000_000)
    #expect(count.reading == ProgressReading(.receiving))
    count.outlinedPuts = 1000
    #expect(count.reading == ProgressReading(.receiving, of: 100_000, isTotalEstimated: true))
    count.add(puts: 100, bytes: 30_000)
    #expect(count.reading == ProgressReading(.receiving, done: 30_000, of: 300_000, isTotalEstimated: true))
    count.add(puts: 100, bytes: 470_000)
    #expect(count.reading.total == 1_000_000)
    count.add(puts: 801, bytes: 1000)
    #expect(count.reading == ProgressReading(.receiving, done: 501_000))
  }
}
