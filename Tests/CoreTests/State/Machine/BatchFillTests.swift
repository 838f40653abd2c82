import StreamDiffCore
import Testing

@Suite struct BatchFillTests {
  private static let chunk = 32 << 10

  private static func arrivals(_ count: Int, every gap: Duration, packed: Bool = true) -> [BatchFill.Arrival]
  {
    (0..<count).map { BatchFill.Arrival(at: gap * $0, bytes: chunk, packedBytes: packed ? chunk : 0) }
  }

  @Test("every batch of a steady upload is large enough for a pack", arguments: [2, 10, 20, 50, 200, 1000])
  func steadyUpload(megabits: Int) {
    let gap = Duration.microseconds(8 * Self.chunk / megabits)
    var (waiting, sizes) = ([BatchFill.Arrival](), [Int]())
    for (number, arrival) in Self.arrivals(3200, every: gap).enumerated() {
      waiting.append(arrival)
      guard BatchFill.dueTime(of: waiting, after: sizes.reduce(0, +)) < gap * (number + 1) else { continue }
      sizes.append(exchange(&waiting, with: []).count * Self.chunk)
    }
    #expect(sizes.first == PackPolicy.minimumAppend(packBytes: .max))
    #expect(sizes.min() == sizes.first)
    #expect(2 * (sizes.max() ?? .max) <= SyncLimits.leastCredit)
    if megabits >= 50 { #expect(sizes.count <= 125) }
  }

  @Test("a sender that stops after a burst is answered within milliseconds")
  func fullWindow() {
    let burst = Self.arrivals(10, every: .microseconds(100))
    #expect(BatchFill.dueTime(of: burst, after: 1 << 30) < .milliseconds(10))
  }

  @Test("operations that no pack takes do not wait, and too few pieces wait for a second")
  func smallBatches() {
    #expect(BatchFill.dueTime(of: Self.arrivals(2, every: .seconds(1), packed: false), after: 0) == .zero)
    #expect(BatchFill.dueTime(of: Self.arrivals(2, every: .milliseconds(1)), after: 0) == .seconds(1))
  }
}
