import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite struct BackoffTests {
  @Test("delays double up to the limit, which then repeats")
  func growth() {
    var random = SplitMix64(seed: 1)
    var backoff = Backoff(from: .milliseconds(100), to: .milliseconds(500))
    for (failures, step) in [100, 200, 400, 500, 500, 500].enumerated() {
      #expect(backoff.isExhausted == (failures >= 4))
      #expect(Backoff.jitter ~= backoff.next(using: &random) / Duration.milliseconds(step))
    }
  }

  @Test("only an attempt that outlasted the longest delay returns to the first step")
  func reset() {
    var random = SplitMix64(seed: 1)
    var backoff = Backoff(from: .seconds(1), to: .seconds(4))
    _ = backoff.next(using: &random)
    backoff.reset(ifAttemptLasted: .seconds(4))
    #expect(backoff.next(using: &random) >= .milliseconds(1600))
    backoff.reset(ifAttemptLasted: .seconds(5))
    #expect(backoff.next(using: &random) <= .milliseconds(1200))
  }

  @Test("callers that fail together spread over the range of the jitter")
  func spread() {
    var random = SplitMix64(seed: 1)
    let delays = (0..<1000).map { _ in
      var backoff = Backoff(from: .seconds(1), to: .seconds(1))
      return backoff.next(using: &random)
    }
    let buckets = Dictionary(grouping: delays) { Int($0 / Duration.milliseconds(100)) }
    #expect(buckets.keys.sorted() == [8, 9, 10, 11] && buckets.values.allSatisfy { $0.count > 200 })
  }
}
