/// Remembers when the log reached which index, so that a lag in entries can be reported as a time.
package struct LogTimeline: Sendable {
  /// Samples are kept at most this many times closer together than their age. A year needs fewer than a thousand.
  private static let resolution = 20

  /// Both index and time rise.
  private var samples: [(index: LogIndex, time: Duration)] = []

  package init() {}

  package var count: Int { samples.count }

  package mutating func record(lastIndex: LogIndex, now: Duration) {
    // A new leader may have replaced the end of the log.
    while let last = samples.last, last.index > lastIndex { samples.removeLast() }
    guard samples.last?.index != lastIndex else { return }
    samples.append((lastIndex, now))
    var position = samples.count - 2
    while position > 0 {
      let earlier = samples[position - 1].time
      if (samples[position + 1].time - earlier) * Self.resolution < now - earlier {
        samples.remove(at: position)
      }
      position -= 1
    }
  }

  /// The age of the first entry after `index`; zero if there is none. It is low by at most 5 % plus one sampling interval.
  package func age(after index: LogIndex, now: Duration) -> Duration {
    samples.first { $0.index > index }.map { now - $0.time } ?? .zero
  }
}
