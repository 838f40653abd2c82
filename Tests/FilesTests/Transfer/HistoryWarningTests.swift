import StreamDiffCore
import Testing
import StreamDiffFiles

@Suite struct HistoryWarningTests {
  private func log(_ numbers: [UInt64], tagged: Int = 0) -> VersionLog {
    var log = VersionLog()
    log.keep = 10
    log.versions = numbers.enumerated().reversed().map { position, number in
      var version = VersionLog.Version(number: number, root: SHA256.digest([]))
      version.tags = position < tagged ? ["t\(position)"] : []
      return version
    }
    return log
  }

  @Test(
    "A push warns only if tags leave fewer untagged versions than it should keep", arguments: [90, 91, 99])
  func tags(tagged: Int) async {
    var history = HistoryWarnings()
    let warnings = await history.warnings(after: PublishedVersion(number: 200, isNew: true), now: .now) {
      log(Array(101...200), tagged: tagged)
    }
    #expect(warnings.count == (tagged > 90 ? 1 : 0))
    #expect(warnings.allSatisfy { $0.contains("only \(100 - tagged) untagged") })
  }

  @Test("Versions that come minutes apart are no burst, and a burst warns once", arguments: [1, 120])
  func burst(gap: Int) async {
    var (history, warnings, start) = (HistoryWarnings(), [String](), ContinuousClock.now)
    for number in 1...30 as ClosedRange<UInt64> {
      start += .seconds(gap)
      warnings += await history.warnings(after: PublishedVersion(number: number, isNew: true), now: start) {
        log(Array((1...number).suffix(10)))
      }
    }
    #expect(warnings.count == (gap == 1 ? 1 : 0) && warnings.allSatisfy { $0.contains("removed v1,") })
  }
}
