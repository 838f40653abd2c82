import NIOCore
import StreamDiffCore
import StreamDiffWire
import Testing

@Suite struct WatchRequestTests {
  private static func update(at index: UInt64, event: UInt64? = nil, epoch: UInt64?) throws -> WatchUpdate {
    let events = event.map { [WatchEvent(key: [1], value: nil, index: LogIndex($0))] } ?? []
    var update = WatchUpdate(index: LogIndex(index), events: events, hasMore: event != nil)
    update.epoch = epoch.map { EpochID(high: 0, low: $0) }
    return try WatchUpdate(decoding: update.encode())
  }

  @Test("a request keeps the epoch of the highest index that it has seen")
  func advance() throws {
    var request = WatchRequest()
    request.advance(past: try Self.update(at: 5, event: 20, epoch: 2))
    // After a reconnect, the watch begins at index 5 again.
    request.advance(past: try Self.update(at: 5, epoch: 1))
    request = try WatchRequest(decoding: request.encode())
    #expect(request.after == LogIndex(5) && request.reachedIndex == LogIndex(20) && request.epoch?.low == 2)
    // A member of a release without epochs: index 30 may be beyond epoch 2.
    request.advance(past: try Self.update(at: 30, epoch: nil))
    #expect(request.reachedIndex == LogIndex(30) && request.epoch == nil)
  }
}
