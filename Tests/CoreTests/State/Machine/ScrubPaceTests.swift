import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite("The pace of a scrub")
struct ScrubPaceTests {
  private static let period = Duration.seconds(86_400)

  /// Reads a state of `total` bytes in parts, and notes when.
  private struct Reader {
    var pace: ScrubPace
    var now = Duration.zero
    var reads: [(time: Duration, bytes: Int)] = []

    /// - Parameters:
    ///   - speed: bytes per second of the disk.
    ///   - delay: how long the reader is held up before a part, by the bytes read so far.
    /// - Returns: how long the pass took.
    mutating func pass(
      total: Int, parts: () -> Int, speed: Double = 1e9, delay: (Int) -> Duration = { _ in .zero }
    ) -> Duration {
      let began = now
      var done = 0
      while done < total {
        now += delay(done)
        let part = ScrubPace.Part(bytes: min(parts(), total - done), time: .seconds(1) / speed)
        let time = part.time * Double(part.bytes)
        reads.append((now, part.bytes))
        done += part.bytes
        now += time
        now = max(
          now, pace.next(after: .init(bytes: part.bytes, time: time), done: done, of: total, now: now))
      }
      now = max(now, pace.endPass(now: now))
      return now - began
    }

    /// The most bytes that were read in any hour, as a part of `total`.
    func busiestHour(of total: Int) -> Double {
      var (first, sum, most) = (0, 0, 0)
      for (time, bytes) in reads {
        sum += bytes
        while reads[first].time <= time - .seconds(3600) {
          sum -= reads[first].bytes
          first += 1
        }
        most = max(most, sum)
      }
      return Double(most) / Double(total)
    }
  }

  @Test("everything is read once in a period, evenly, whatever the parts are", arguments: 0..<8)
  func even(seed: Int) {
    var random = SplitMix64(seed: seed)
    let total = 1 << Int.random(in: 24...32, using: &random)
    var reader = Reader(pace: ScrubPace(period: Self.period, start: .zero))
    for _ in 0..<2 {
      let time = reader.pass(total: total) { total / Int.random(in: 300...3000, using: &random) }
      #expect(time == Self.period * 4 / 5)
    }
    #expect(reader.busiestHour(of: total) < 1 / 19.2 + 0.01)
  }

  @Test("after a pause the rest is read at twice the pace, and not in one burst")
  func pause() {
    let total = 1 << 30
    var reader = Reader(pace: ScrubPace(period: Self.period, start: .zero))
    var hasPaused = false
    let time = reader.pass(total: total, parts: { 1 << 20 }) { done in
      guard done >= total / 4, !hasPaused else { return .zero }
      hasPaused = true
      return .seconds(6 * 3600)
    }
    #expect(time <= Self.period)
    #expect(reader.busiestHour(of: total) < 2 / 19.2 + 0.01)
  }

  @Test("a disk that cannot read everything in a period still has half of its time for others")
  func slowDisk() {
    let (total, speed) = (1 << 30, 4096.0)
    var reader = Reader(pace: ScrubPace(period: Self.period, start: .zero))
    let time = reader.pass(total: total, parts: { 1 << 20 }, speed: speed)
    let reading = Duration.seconds(Double(total) / speed)
    #expect(time >= reading * 2 && time < reading * 2.01)
  }

  @Test("an empty state is looked at once in a pass")
  func empty() {
    var pace = ScrubPace(period: .seconds(10), start: .seconds(1))
    let next = pace.next(after: .init(bytes: 0, time: .zero), done: 0, of: 0, now: .seconds(1))
    #expect(next == .seconds(1))
    let second = pace.endPass(now: .seconds(1))
    #expect(second == .seconds(9))
    let third = pace.endPass(now: .seconds(40))
    #expect(third == .seconds(40), "what is late by more than a pass is not made up for")
  }
}
