import StreamDiffCore
import StreamDiffFiles

extension RedisRouter {
  func clock() async throws -> StoreClock {
    let connections = try await map().primaries.concurrentMap { try await self.connection(to: $0) }
    let asked = KeyDeadline.now
    let times = try await connections.concurrentMap { connection in
      guard let time = try await connection.call(RedisCommand("TIME")).time else {
        throw StoreError(.unsuitable, "\(connection.endpoint) sent a malformed reply to TIME")
      }
      return time
    }
    return StoreClock(times: times, asked: asked, answered: .now)
  }
}

extension RedisReply {
  /// The reply to TIME: seconds and microseconds.
  var time: KeyDeadline? {
    guard elements.count == 2, let seconds = UInt64(elements[0].text), seconds < 1 << 40,
      let microseconds = UInt32(elements[1].text)
    else { return nil }
    return KeyDeadline(clamping: seconds * 1000 + UInt64(microseconds / 1000))
  }
}
