import StreamDiffCore
import Testing

@Suite struct ControllerSummaryTests {
  private typealias Step = (level: Int32, limit: SpeedLimit.Part?, codec: Codec?, bytes: Int)

  /// A report and a chunk every `pause`. The reports' own rate is far from the mean, as on a link that is used in bursts.
  private func text(
    _ steps: [Step], pause: Duration = .seconds(2), loss: Double = 0, advice: Set<LinkAdvice> = []
  ) -> String? {
    var summary = ControllerSummary()
    for (number, step) in steps.enumerated() {
      var report = AdaptationReport()
      report.encoding = ChunkEncoding(codec: .zstd, level: step.level)
      (report.limit, report.loss, report.advice) = (step.limit, loss, advice)
      report.wireRate = 50_000_000
      report.minRTT = .microseconds(80_300)
      summary.add(report, now: pause * number)
      if let codec = step.codec {
        summary.add(chunk: codec, bytes: step.bytes, plainBytes: 1 << 20, now: pause * number)
      }
    }
    let payload = steps.reduce(0) { $0 + $1.bytes }
    return summary.text(contentBytes: 24_100_000, payloadBytes: UInt64(payload), now: pause * steps.count)
  }

  @Test("the line names the levels, the mean rate, and the limit that lasted longest") func chunks() {
    let steps: [Step] = [
      (1, nil, .zstd, 1_000_000), (3, .network, .zstd, 2_000_000), (7, .network, .zstd, 2_000_000),
      (5, .processor, .zstd, 2_000_000),
    ]
    #expect(
      text(steps, loss: 0.011)
        == "24.1 MB as 7.0 MB, zstd 1 to 7; the network was the limit (1.2 MB/s, 80 ms, 1 % loss)")
  }

  @Test("a level counts only if a part of the chunks had it") func others() {
    #expect(
      text([(1, nil, nil, 0), (1, nil, nil, 7_000_000)]) == "24.1 MB as 7.0 MB, in patches (1.8 MB/s, 80 ms)")
    #expect(
      text([(1, nil, .zstd, 10_000), (1, nil, Codec.none, 6_990_000)])
        == "24.1 MB as 7.0 MB, not compressed (3.5 MB/s, 80 ms)")
  }

  @Test("a window that small buffers explain is blamed on them") func buffers() throws {
    let steps: [Step] = [(1, nil, .zstd, 1000), (1, .window, .zstd, 1000)]
    #expect(try #require(text(steps)).contains("flow-control window was the limit"))
    #expect(try #require(text(steps, advice: [.buffers])).contains("a socket buffer was the limit"))
  }

  @Test("the time counts from the hello if no report comes before the data", arguments: [true, false])
  func lateReports(isPatch: Bool) throws {
    var summary = ControllerSummary()
    summary.begin(now: .seconds(1))
    if !isPatch { summary.add(chunk: .none, bytes: 1_000_000, plainBytes: 1_000_000, now: .seconds(5)) }
    let line = summary.text(contentBytes: 1_000_000, payloadBytes: 1_000_000, now: .seconds(5))
    #expect(try #require(line).hasSuffix("(250.0 kB/s)"))
  }

  @Test("a report that has waited behind the data does not blame the sender") func queuedReport() {
    let steps: [Step] = [(6, nil, .zstd, 12_000_000), (6, .source, .zstd, 12_100_000)]
    #expect(text(steps, pause: .seconds(20)) == "24.1 MB as 24.1 MB, zstd 6 (1.2 MB/s, 80 ms)")
  }

  @Test("the round trip is that of the member which has greeted the client") func redirect() throws {
    var summary = ControllerSummary()
    var report = AdaptationReport()
    report.minRTT = .microseconds(200)
    summary.add(report, now: .zero)
    summary.begin(now: .zero)
    for milliseconds in [40, 90] {
      report.minRTT = .milliseconds(milliseconds)
      summary.add(report, now: .seconds(1))
    }
    let line = summary.text(contentBytes: 2000, payloadBytes: 1000, now: .seconds(1))
    #expect(try #require(line).hasSuffix(", 40 ms)"))
  }

  @Test("the full line has every figure, however short the transfer was") func full() {
    var summary = ControllerSummary()
    summary.begin(now: .zero)
    #expect(summary.figures(contentBytes: 0, payloadBytes: 0, now: .zero).fullText == "no content was sent")
    // The chunks of 700 and 90 bytes were cut short.
    for size in [4096, 4096, 700, 8192, 90] {
      summary.add(chunk: .zstd, bytes: 50, plainBytes: size, now: .milliseconds(100))
    }
    #expect(
      summary.figures(contentBytes: 17174, payloadBytes: 250, now: .seconds(1)).fullText
        == "17.2 kB as 250 B, zstd; too short to show a limit "
        + "(2.5 kB/s, round trip not measured, no loss, chunks of 4KiB to 8KiB)")
  }

  @Test("a short transfer has no line") func short() {
    #expect(text([(1, nil, .zstd, 1000), (1, .network, .zstd, 1000)], pause: .milliseconds(100)) == nil)
  }
}

extension ControllerSummary {
  fileprivate func text(contentBytes: UInt64, payloadBytes: UInt64, now: Duration) -> String? {
    figures(contentBytes: contentBytes, payloadBytes: payloadBytes, now: now).text
  }
}
