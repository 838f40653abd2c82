/// The events that wait for a slow hook.
package struct EventBacklog: Sendable {
  package static let capacity: Int = 256

  private var events: [FleetEvent] = []

  package init() {}

  package var count: Int { events.count }

  /// When it is full, the oldest event gives way. The latest verdict of a keyspace goes only if all others are such verdicts too.
  /// - Returns: the event that was dropped.
  package mutating func add(_ event: FleetEvent) -> FleetEvent? {
    events.append(event)
    guard events.count > Self.capacity else { return nil }
    var latest: [KeyspaceName: Int] = [:]
    for (index, each) in events.enumerated() where each.isVerdict { latest[each.keyspace] = index }
    return events.remove(at: events.indices.first { latest[events[$0].keyspace] != $0 } ?? 0)
  }

  package mutating func takeFirst() -> FleetEvent? { events.isEmpty ? nil : events.removeFirst() }
}
