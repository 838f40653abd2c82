/// The members that a client has failed to reach. A follower relays the calls that it would redirect to one of them.
///
/// The client names addresses instead of asking for every call to be relayed. So after a leader has failed, it still connects
/// to the next one directly.
package struct RelayChoice<Server: Hashable & Sendable>: Sendable {
  /// After this time the client tries an address again.
  package static var lifetime: Duration { .seconds(60) }
  private static var capacity: Int { 16 }

  private var failures: [(server: Server, time: Duration)] = []
  /// Whether a call may ever have been relayed.
  package private(set) var wasUsed: Bool = false

  package init() {}

  package var unreachable: [Server] { failures.map(\.server) }

  package mutating func add(_ server: Server, now: Duration) {
    failures = failures.filter { $0.server != server }.suffix(Self.capacity - 1) + [(server, now)]
    wasUsed = true
  }

  /// - Returns: whether an address was forgotten.
  package mutating func expire(now: Duration) -> Bool {
    let expired = failures.prefix { now - $0.time >= Self.lifetime }.count
    failures.removeFirst(expired)
    return expired > 0
  }
}
