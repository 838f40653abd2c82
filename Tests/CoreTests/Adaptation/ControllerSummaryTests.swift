import StreamDiffCore
import Testing

@Suite struct ControllerSummaryTests {
  /// One report a second, each followed by a chunk of `codec`.
  private func text(_ seconds: [(level: Int32, limit: SpeedLimit.Part?)], codec: Codec?, loss: Double = 0)
    -> String?
  {
    var summary = ControllerSummary()
    for (number, second) in seconds.enumerated() {
      var report = AdaptationReport()
      report.encoding = ChunkEncoding(codec: .zstd, level: second.level)
      report.limit = second.limit
      report.wireRate = 1_200_000
      report.minRTT = .microseconds(80_300)
      report.loss = loss
      summary.add(report, now: .seconds(number))
      if let codec { summary.add(chunk: codec) }
    }
    return summary.text(contentBytes: 24_100_000, payloadBytes: 7_000_000)
  }

  @Test("the line names the levels, and the limit that lasted longest") func chunks() {
    let seconds: [(Int32, SpeedLimit.Part?)] = [(1, nil), (3, .network), (7, .network), (5, .processor)]
    #expect(
      text(seconds, codec: .zstd, loss: 0.011)
        == "24.1 MB as 7.0 MB, zstd 1 to 7; the network was the limit (1.2 MB/s, 80 ms, 1 % loss)")
  }

  @Test("the level of a report counts only for chunks that had it") func others() {
    let seconds: [(Int32, SpeedLimit.Part?)] = [(1, nil), (1, nil)]
    #expect(text(seconds, codec: nil) == "24.1 MB as 7.0 MB, in patches (1.2 MB/s, 80 ms)")
    #expect(text(seconds, codec: Codec.none) == "24.1 MB as 7.0 MB, not compressed (1.2 MB/s, 80 ms)")
  }

  @Test("a short transfer has no line") func short() { #expect(text([(1, .network)], codec: .zstd) == nil) }
}
