import StreamDiffCore
import Testing
@testable import CoreSupport

struct MetricsTests {
  @Test("a family's samples stay together, with escaped labels and no duplicates")
  func format() {
    let events = Metric.counter("events", "Two\nlines.")
    var report = StatusReport()
    report.add(events, 1, ["b": "\"\\\r\n", "a": "é"])
    report.add(.gauge("depth", "Depth."), 7)
    report.add(events, 0.5, ["a": "x"])
    report.add(events, 9, ["a": "x"])
    #expect(
      PrometheusText(report).text == #"""
        # HELP streamdiff_events_total Two\nlines.
        # TYPE streamdiff_events_total counter
        streamdiff_events_total{a="é",b="\"\\\#r\n"} 1
        streamdiff_events_total{a="x"} 0.5
        # HELP streamdiff_depth Depth.
        # TYPE streamdiff_depth gauge
        streamdiff_depth 7

        """#)
    #expect(report.counters.map(\.name) == ["depth"])
  }

  @Test("label sets beyond the limit are dropped and counted")
  func limit() {
    var report = StatusReport()
    for number in 0..<StatusReport.seriesLimit + 5 { report.add(.gauge("g", "G."), 1, ["n": "\(number)"]) }
    #expect(report.droppedSeries == 5)
    #expect(PrometheusText(report).text.split(separator: "\n").count == StatusReport.seriesLimit + 2)
  }

  @Test("each bucket counts the durations up to and including its bound")
  func buckets() {
    let bounds = (0..<17).map { Int64(100_000) << $0 }
    var durations: [Int64] = [-1, 0, .max]
    for bound in bounds { durations += [bound - 1, bound, bound + 1] }
    let histogram = LatencyHistogram()
    for duration in durations { histogram.observe(.nanoseconds(duration)) }
    var report = StatusReport()
    report.add(.histogram("h", "H."), histogram)
    let lines = PrometheusText(report).text.split(separator: "\n").map(String.init)
    for bound in bounds {
      let line = "streamdiff_h_bucket{le=\"\(Double(bound) / 1e9)\"} \(durations.count { $0 <= bound })"
      #expect(lines.contains(line))
    }
    #expect(lines.last == "streamdiff_h_count \(durations.count)")
  }

  @Test("the timeline stays small and knows each entry's age within 5 %")
  func timeline() {
    var random = SplitMix64(seed: 1)
    var timeline = LogTimeline()
    var times: [Duration] = []
    var now = Duration.zero
    for index in 1...UInt64(2000) {
      now += .milliseconds(Int.random(in: 1...5000, using: &random))
      times.append(now)
      timeline.record(lastIndex: LogIndex(index), now: now)
    }
    #expect(timeline.count < 200)
    for (match, time) in times.enumerated() {
      let age = timeline.age(after: LogIndex(UInt64(match)), now: now)
      let exact = now - time
      #expect(age <= exact && age >= exact * 0.95)
    }
    timeline.record(lastIndex: LogIndex(10), now: now)
    #expect(timeline.age(after: LogIndex(10), now: now) == .zero)
  }
}
