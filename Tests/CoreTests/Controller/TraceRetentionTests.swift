import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite("Retention of traces") struct TraceRetentionTests {
  private static let limits = TraceRetention.Limits(bytes: 1000, traceBytes: 400, leastBytes: 100)

  @Test("the oldest finished trace is removed first, those of earlier runs included")
  func oldest() {
    var retention = TraceRetention(Self.limits)
    retention.adopt("a", bytes: 300)
    retention.adopt("b", bytes: 300)
    #expect(retention.begin("c") == [])
    #expect(retention.begin("d") == [])
    #expect(retention.write(300, to: "c") == .granted(removing: []))
    retention.end("c")
    #expect(retention.write(101, to: "d") == .granted(removing: ["a"]))
    #expect(retention.write(299, to: "d") == .granted(removing: []))
    #expect(retention.begin("e") == ["b"])
    #expect(retention.write(400, to: "e") == .granted(removing: ["c"]))
  }

  @Test("the oldest trace is removed where none is finished, and takes no more")
  func written() {
    var retention = TraceRetention(Self.limits)
    for name in ["a", "b"] {
      #expect(retention.begin(name) == [])
      #expect(retention.write(400, to: name) == .granted(removing: []))
    }
    #expect(retention.begin("c") == [])
    #expect(retention.write(201, to: "c") == .granted(removing: ["a"]))
    #expect(retention.write(1, to: "a") == .removed)
    retention.end("a")
    #expect(retention.write(199, to: "c") == .granted(removing: []))
  }

  @Test("a trace can be filled to its own limit")
  func full() {
    var retention = TraceRetention(Self.limits)
    _ = retention.begin("a")
    #expect(retention.write(401, to: "a") == .full)
    #expect(retention.write(400, to: "a") == .granted(removing: []))
    #expect(retention.write(1, to: "a") == .full)
    #expect(retention.write(.max, to: "a") == .full)
  }

  @Test("the newest trace is kept and the limits hold, however many sessions begin", arguments: 1...50)
  func bounds(seed: Int) {
    var random = SplitMix64(seed: seed)
    var retention = TraceRetention(Self.limits)
    var kept: [String: Int] = [:]
    var order: [String] = []
    func remove(_ names: [String]) {
      for name in names { #expect(kept.removeValue(forKey: name) != nil) }
      #expect(kept.values.reduce(0) { $0 + max($1, Self.limits.leastBytes) } <= Self.limits.bytes)
    }
    for number in 0..<400 {
      switch Int.random(in: 0..<4, using: &random) {
      case 0:
        order.append("\(number)")
        kept[order.last!] = 0
        remove(retention.begin(order.last!))
        #expect(kept[order.last!] != nil)
      case 1: if let name = order.randomElement(using: &random) { retention.end(name) }
      default:
        guard let name = order.suffix(12).randomElement(using: &random) else { continue }
        let bytes = Int.random(in: 0...200, using: &random)
        switch retention.write(bytes, to: name) {
        case .granted(let removed):
          kept[name]! += bytes
          remove(removed)
        case .full: #expect(kept[name]! + bytes > Self.limits.traceBytes)
        case .removed: #expect(kept[name] == nil)
        }
      }
    }
  }
}
