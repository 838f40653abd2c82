/// Remembers the links of a server's clients and who pulls each keyspace, and decides from that whether the next patch should be
/// quick to encode or small. Whatever is unknown counts as slow.
///
/// A quick patch takes at most a third of the time. It has 7 to 15 % more bytes, or a few times as many for an archive, which
/// the server then encodes again for later machines. It needs a waiting push or receiver, a small fleet, and fast links to
/// all machines and to a pushing client. A member assumes that each other member serves as many machines as it does.
/// Patches for repositories and mirrors are never quick, nor are those for `AdaptationSettings.wantsFewestBytes`.
package struct PatchAudience: Sendable {
  /// So many receivers are a large fleet, in which the bytes count more than the encoder's time.
  package static let largeFleet: Int = 8
  /// Hosts whose links are remembered, in each of two generations, and keyspaces whose receivers are.
  private static let capacity: Int = 4096
  /// A host that has not pulled for so long has left the audience.
  private static let absence: Duration = .seconds(30 * 86400)

  private var links: (new: [String: KnownLink], old: [String: KnownLink]) = ([:], [:])
  /// The hosts of the latest pulls of each keyspace, oldest first.
  private var receivers: [KeyspaceName: [(host: String, time: Duration, wantsFewestBytes: Bool)]] = [:]

  package init() {}

  package func link(to host: String) -> KnownLink? { links.new[host] ?? links.old[host] }

  package mutating func note(_ link: KnownLink, to host: String, pushingTo keyspace: KeyspaceName? = nil) {
    if let keyspace {
      // A host may upload more slowly than it pulls. No host has such names.
      note(link, to: "<\(host)")
      note(link, to: "/\(keyspace)")
    }
    if links.new.count == Self.capacity { links = ([:], links.new) }
    links.new[host] = link
  }

  /// Whether a publisher without a base should send a rough patch. On a slow link, deltas take fewer bytes, and within one host
  /// whole pieces are quicker. Each job of a CI service may have a new address, so the keyspace's last publisher stands in
  /// for an unknown one.
  package func takesRoughPatch(of keyspace: KeyspaceName, from host: String) -> Bool {
    guard let link = link(to: "<\(host)") ?? link(to: "/\(keyspace)"), !link.isSlow else { return false }
    return link.roundTrip >= .milliseconds(5)
      || IPAddress(host.filter { $0 != "[" && $0 != "]" })?.isLoopback == false
  }

  package mutating func notePull(
    of keyspace: KeyspaceName, by host: String, with settings: AdaptationSettings = AdaptationSettings(),
    now: Duration
  ) {
    if receivers[keyspace] == nil, receivers.count == Self.capacity { receivers = [:] }
    let others = receivers[keyspace, default: []].filter { $0.host != host }
    receivers[keyspace] = others.suffix(Self.largeFleet - 1) + [(host, now, settings.wantsFewestBytes)]
  }

  /// - Parameters:
  ///   - watchers: those of the keyspace on this member.
  ///   - members: the size of the group. Each member is assumed to have as many receivers as this one.
  ///   - pusher: the host that encodes the patch. It measures its own link while it sends.
  package func effort(
    for keyspace: KeyspaceName, watchers: Int, members: Int, pusher: String? = nil, now: Duration
  ) -> PatchEffort {
    let hosts = receivers[keyspace, default: []].filter { now - $0.time < Self.absence }
    guard !hosts.isEmpty else { return watchers == 0 && members == 1 ? .quick : .thorough }
    let isFew = max(watchers, hosts.count) * members < Self.largeFleet
    let areFast = hosts.allSatisfy {
      !$0.wantsFewestBytes && ($0.host == pusher || link(to: $0.host)?.isSlow == false)
    }
    return isFew && areFast ? .quick : .thorough
  }
}
