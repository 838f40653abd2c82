import StreamDiffCore
import StreamDiffFiles
import Synchronization

/// Asks Sentinels for the primary of a service (Redis documentation, "Sentinel client spec").
///
/// A Sentinel that missed a failover still names the former primary. So all are asked, and the highest configuration
/// epoch wins.
///
/// While none responds, the last primary stays in use. `SENTINEL FAILOVER` loses writes under load, so it usually
/// suspends a migration.
///
/// A store's address should list all Sentinels. Their user needs `+sentinel|master +sentinel|get-master-addr-by-name`.
final class RedisSentinels: Sendable {
  private struct Answer {
    let primary: ServerAddress
    let epoch: UInt64
  }

  private enum Event {
    case answered(Answer)
    case failed(any Error)
    case timeUp
  }

  /// How long silent Sentinels may delay a lookup once some answer is known. A cutover's freeze includes a few lookups.
  private static let grace = Duration.milliseconds(100)

  private let service: String
  private let dialer: StoreDialer
  private let sentinels: [(endpoint: ServerAddress, shared: SharedConnection<RedisConnection>)]
  private let latest = Mutex<Answer?>(nil)

  init(of service: String, _ dialer: StoreDialer) {
    self.service = service
    self.dialer = dialer.forSentinels
    sentinels = dialer.address.endpoints.map { ($0, SharedConnection()) }
  }

  func close() { for sentinel in sentinels { sentinel.shared.close() } }

  /// Discards the last answer, whose server has failed or is no longer a primary.
  func forget() { latest.withLock { $0 = nil } }

  /// - Returns: the last known primary if no Sentinel answers. The caller checks its role.
  func primary() async throws -> ServerAddress {
    try await withThrowingTaskGroup(of: Event.self) { group in
      defer { group.cancelAll() }
      for (endpoint, shared) in sentinels {
        group.addTask {
          do { return .answered(try await self.ask(endpoint, shared)) } catch { return .failed(error) }
        }
      }
      var failure: any Error = StoreError.cancelled
      var silent = sentinels.count
      var answers = 0
      // A majority has authorized each failover, so any majority includes a Sentinel that took part in it.
      collecting: while silent > 0, answers <= sentinels.count / 2 {
        if latest.withLock({ $0 != nil }) {
          group.addTask {
            try? await Task.sleep(for: Self.grace)
            return .timeUp
          }
        }
        switch try await group.next() {
        case .answered(let answer):
          answers += 1
          latest.withLock { if answer.epoch >= $0?.epoch ?? 0 { $0 = answer } }
        case .failed(let error):
          if silent == sentinels.count || (failure as? StoreError)?.code == .unavailable { failure = error }
        case .timeUp, nil: break collecting
        }
        silent -= 1
      }
      guard let answer = latest.withLock({ $0 }) else { throw failure }
      return answer.primary
    }
  }

  private func ask(_ endpoint: ServerAddress, _ shared: SharedConnection<RedisConnection>) async throws
    -> Answer
  {
    let connection = try await shared.get { [dialer] in
      try await RedisConnection.open(endpoint, dialer: dialer, name: nil)
    }
    // During a failover, MASTER has the new epoch with the old address; only the second command has the new address.
    let commands = ["MASTER", "GET-MASTER-ADDR-BY-NAME"].map { RedisCommand("SENTINEL", $0, service) }
    let replies = try await connection.send(commands, timeout: dialer.connectTimeout)
    guard replies[1] != .null else {
      throw StoreError(
        .unsuitable,
        "the Sentinel at \(endpoint) monitors no service '\(service)'; `SENTINEL MASTERS` lists the names")
    }
    for (reply, command) in zip(replies, commands) {
      if let failure = connection.failure(reply, of: command) { throw failure }
    }
    let address = replies[1].elements.map(\.text)
    guard address.count == 2,
      let primary = SlotMap.address(host: address[0], port: Int(address[1]), from: endpoint),
      let epoch = replies[0].pairs.first(where: { $0.name.text == "config-epoch" }).flatMap({
        UInt64($0.value.text)
      })
    else { throw StoreError(.unavailable, "the Sentinel at \(endpoint) sent a malformed address") }
    return Answer(primary: primary, epoch: epoch)
  }
}
