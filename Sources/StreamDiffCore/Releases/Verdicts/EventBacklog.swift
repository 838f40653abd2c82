/// The events that wait for a slow hook.
///
/// A server that stops drops them.
package struct EventBacklog: Sendable {
  /// Something whose latest event tells its present state.
  private enum Subject: Hashable {
    case verdict(KeyspaceName?)
    case alarm(AlarmTopic)
  }

  package static let capacity: Int = 256

  private var events: [FleetEvent] = []

  package init() {}

  package var count: Int { events.count }

  /// When it is full, the oldest event gives way. The latest one of a verdict or an alarm goes only if all others are such too.
  /// - Returns: the event that was dropped.
  package mutating func add(_ event: FleetEvent) -> FleetEvent? {
    events.append(event)
    guard events.count > Self.capacity else { return nil }
    var latest: [Subject: Int] = [:]
    for (index, each) in events.enumerated() {
      if each.isVerdict { latest[.verdict(each.keyspace)] = index }
      if let raised = each.raised { latest[.alarm(raised.topic)] = index }
    }
    let kept = Set(latest.values)
    return events.remove(at: events.indices.first { !kept.contains($0) } ?? 0)
  }

  package mutating func takeFirst() -> FleetEvent? { events.isEmpty ? nil : events.removeFirst() }
}
