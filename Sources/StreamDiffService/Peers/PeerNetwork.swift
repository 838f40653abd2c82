import NIOCore
public import StreamDiffCore
public import StreamDiffReplica
public import StreamDiffTransport
import StreamDiffWire
import Synchronization

/// Connections to the other replicas of a group, two for each: one for what must be on time, one for entries.
///
/// The replica with the greater node id connects. The other one does too when nobody has come for a while: so a copy that was
/// started beside its original reaches the others, and learns that it is one.
public final class PeerNetwork: PeerLinks {
  /// Stays below the election timeout, so that a restarted replica hears its leader in time.
  private static let redial = Backoff(from: .milliseconds(75), to: .milliseconds(300))
  /// How long the replica with the lower node id waits for the other one to connect.
  private static let patience = Duration.seconds(3)
  private static let promiseInterval = Duration.seconds(1)
  /// A peer that says nothing for so long is gone: it owes a promise every second.
  static let silenceLimit = Duration.seconds(4)

  struct State: Sendable {
    var peers: [PeerAddress] = []
    var links: [PeerLink.Key: PeerLink] = [:]
    /// Why the last connection ended, or why none can be made.
    var failures: [PeerLink.Key: String] = [:]
    /// What the connections that have ended last heard from each peer.
    var sightings: [NodeID: PeerSighting] = [:]
    /// The process of each member that has connected last.
    var processes: [NodeID: UInt64] = [:]
    /// The peers whose latest hello was refused for their release.
    var outdated: Set<NodeID> = []
    /// How often a leader's port was found closed. The election needs all other connections, so this ends the dialers' backoff.
    var refusals: Int = 0
    var dialers: [PeerAddress: [Task<Void, Never>]] = [:]
    var promises: Task<Void, Never>?
    var isStopped = false
  }

  let node: NodeID
  let handlers: PeerHandlers
  /// Carries the connections for entries that are made here.
  var group: any EventLoopGroup { dialer.loops }
  let dialer: Dialer
  let state = AsyncCondition(State())
  let replication = ReplicationSessions()
  let dialFailures = Count()
  let speech = Mutex(Speech())
  /// The keys with which members have connected since this process started.
  let presentedKeys = Mutex(MemberKeys())
  private let newAddresses = Mutex<AddressOverride?>(nil)
  private let start: ContinuousClock.Instant
  /// The entries that were sent last: an append mostly goes to all members.
  private let lastEntries = Mutex<EncodedEntries?>(nil)

  /// Nothing is connected before `setPeers`. From then on the network lives until `stop`.
  /// - Parameters:
  ///   - node: this replica.
  ///   - start: the instant from which a `HeartbeatRepeater` counts time.
  package init(node: NodeID, handlers: PeerHandlers, start: ContinuousClock.Instant, dialer: Dialer) {
    self.node = node
    self.handlers = handlers
    self.start = start
    self.dialer = dialer
  }

  var now: Duration { start.duration(to: .now) }

  /// Accepts the connections of other replicas.
  public var router: RPCRouter {
    var router = RPCRouter()
    router.reserve(
      Self.path,
      .eventLoopStream { [weak self] stream in
        guard let self else { throw ServerStream.shuttingDown }
        try await serve(stream)
      })
    return router
  }

  // MARK: Whom to reach

  /// Connects to these replicas, and leaves others. This one may be among them.
  /// - Parameter atOnce: whether to call new ones although they have the greater number: one that joins knows nobody yet.
  public func setPeers(_ peers: [PeerAddress], atOnce: Bool = false) {
    let others = peers.filter { $0.node != node }
    let (tasks, links) = state.update { state -> ([Task<Void, Never>], [PeerLink]) in
      guard !state.isStopped else { return ([], []) }
      state.peers = others
      state.sightings = state.sightings.filter { node, _ in others.contains { $0.node == node } }
      let left = state.dialers.keys.filter { !others.contains($0) }
      let tasks = left.flatMap { state.dialers.removeValue(forKey: $0) ?? [] }
      for peer in others where state.dialers[peer] == nil && peer.address != AddressOverride.unknownAddress {
        // Also for a peer that calls first: its address may be needed during a later DNS outage.
        if let address = ServerAddress(peer.address) { NameResolver.shared.prefetch(address.host) }
        state.dialers[peer] = PeerLane.allCases.map { lane in Task { await dial(peer, lane, atOnce: atOnce) }
        }
      }
      if state.promises == nil, !others.isEmpty { state.promises = Task { await sendPromises() } }
      return (tasks, state.links.values.filter { link in !others.contains { $0.node == link.key.node } })
    }
    for task in tasks { task.cancel() }
    for link in links { end(link, "member \(link.key.node.rawValue) has left the group") }
  }

  /// Ends all connections, and makes new ones: replicas greet each other again after `ownHello` has changed, or what `admit`
  /// would say.
  public func greetAgain() {
    for link in state.withLock({ Array($0.links.values) }) { end(link, "to greet again") }
  }

  /// Ends all connections and tasks. Calls of other replicas are refused from now on.
  public func stop() async {
    let tasks = state.update { state in
      state.isStopped = true
      let tasks = state.dialers.values.flatMap { $0 } + [state.promises].compactMap { $0 }
      (state.dialers, state.promises) = ([:], nil)
      return tasks
    }
    for task in tasks { task.cancel() }
    for link in state.withLock({ Array($0.links.values) }) { end(link, "this member stops") }
    for task in tasks { await task.value }
  }

  private func dial(_ peer: PeerAddress, _ lane: PeerLane, atOnce: Bool) async {
    let key = PeerLink.Key(node: peer.node, lane: lane)
    var patience = atOnce || node > peer.node ? Duration.zero : Self.patience
    var wait = Duration.zero
    var backoff = Self.redial
    while true {
      do { try await untilMissing(key, for: patience + wait) } catch { return }
      patience = node > peer.node ? .zero : Self.patience
      let began = now
      do { try await connect(to: peer, lane) } catch {
        dialFailures.add(1)
        note(error, for: key)
      }
      backoff.reset(ifAttemptLasted: now - began)
      wait = backoff.next()
    }
  }

  /// Returns when there is no such link now, and was none `duration` ago.
  private func untilMissing(_ key: PeerLink.Key, for duration: Duration) async throws {
    repeat {
      try await state.waitUnlessCancelled { $0.links[key] == nil ? () : nil }
      let refusals = state.withLock(\.refusals)
      try await withDeadline(.now + duration) { [state, node] in
        try await state.waitUnlessCancelled { node > key.node && $0.refusals > refusals ? () : nil }
      }
    } while state.withLock { $0.links[key] != nil }
  }

  private func sendPromises() async {
    var last = now
    repeat {
      let promise = PeerQueue.Element(message: .promise(handlers.ownPromise()))
      // After a pause of this process, what has arrived is handled before anybody counts as gone.
      let wasPaused = now - last > Self.silenceLimit / 2
      last = now
      for link in state.withLock({ Array($0.links.values) }) where link.key.lane == .control {
        if !wasPaused, last - link.lastHeard >= Self.silenceLimit {
          endAll(of: link.key.node, "silent for \(Self.silenceLimit)")
        } else {
          link.queue.add(promise)
        }
      }
    } while (try? await Task.sleep(for: Self.promiseInterval)) != nil
  }

  // MARK: Links

  /// - Throws: after `stop`.
  func open(_ link: PeerLink) throws(CancellationError) {
    let replaced = try state.update { state throws(CancellationError) in
      if state.isStopped { throw CancellationError() }
      state.failures[link.key] = nil
      return state.links.updateValue(link, forKey: link.key)
    }
    replaced?.end()
  }

  func end(_ link: PeerLink, _ reason: String) {
    state.update { state in
      guard state.links[link.key] === link else { return }
      state.links[link.key] = nil
      state.failures[link.key] = reason
      guard link.isMember, state.peers.contains(where: { $0.node == link.key.node }) else { return }
      state.sightings[link.key.node, default: link.sighting].merge(link.sighting)
    }
    link.end()
  }

  /// `nil` if this process has never heard from the member.
  func lastSighting(of member: NodeID) -> PeerSighting? {
    state.withLock { state in
      let open = state.links.values.filter { $0.key.node == member && $0.isMember }.map(\.sighting)
      guard let first = open.first else { return state.sightings[member] }
      return open.reduce(into: first) { $0.merge($1) }
    }
  }

  private func endAll(of node: NodeID, _ reason: String) {
    for link in state.withLock({ Array($0.links.values) }) where link.key.node == node { end(link, reason) }
  }

  /// Keeps for operators why there is no link.
  func note(_ error: any Error, for key: PeerLink.Key) {
    state.withLock { state in
      guard state.links[key] == nil, state.peers.contains(where: { $0.node == key.node }) else { return }
      state.failures[key] = "\(error)"
    }
  }

  /// The member lists in the hellos of connected peers, with the addresses in use.
  var memberLists: [GroupMembers] {
    state.withLock { $0.links.values.compactMap(\.hello.group) }.map { readdressed($0) }
  }

  /// Two for each peer.
  public var status: [PeerLinkStatus] {
    state.withLock { state in
      state.peers.flatMap { peer in
        PeerLane.allCases.map { lane in
          let key = PeerLink.Key(node: peer.node, lane: lane)
          return PeerLinkStatus(
            node: peer.node, lane: lane, connectedSince: state.links[key]?.since, failure: state.failures[key]
          )
        }
      }
    }
  }

  // MARK: PeerLinks

  public func follow(_ group: GroupMembers) {
    handlers.changed(group)
    setPeers(readdressed(group).addresses, atOnce: true)
    // Who was unknown may be a member now: both greet each other again.
    for link in state.withLock({ Array($0.links.values) }) where !link.isMember {
      end(link, "the members have changed")
    }
  }

  public func send(_ messages: [Envelope]) {
    let links = state.withLock { $0.links }
    for envelope in messages {
      let key = PeerLink.Key(node: envelope.to, lane: PeerLane(of: envelope.message))
      links[key]?.queue.add(element(for: envelope.message))
    }
  }

  private func element(for message: Message) -> PeerQueue.Element {
    guard case .append(var append) = message, !append.entries.isEmpty else {
      return PeerQueue.Element(message: .raft(message))
    }
    let entries = lastEntries.withLock { last in
      if let last, last.represents(append.entries) { return last }
      let entries = EncodedEntries(append.entries)
      last = entries
      return entries
    }
    append.traces = handlers.traces(append.entries)
    append.entries = []
    return PeerQueue.Element(message: .raft(.append(append)), entries: entries)
  }

  public func tell(_ report: RootReport, to member: NodeID) {
    let link = state.withLock { $0.links[PeerLink.Key(node: member, lane: .control)] }
    link?.queue.add(PeerQueue.Element(message: .root(report)))
  }

  public func newestKind(of member: NodeID) -> UInt8 { handlers.memberKind(member) }

  public internal(set) var addressOverride: AddressOverride? {
    get { newAddresses.withLock { $0 } }
    set { newAddresses.withLock { $0 = newValue } }
  }

  public var missing: [NodeID] {
    state.withLock { state in
      state.peers.map(\.node).filter { state.links[PeerLink.Key(node: $0, lane: .control)] == nil }
    }
  }

  public func speak(for replica: HeartbeatRepeater?) { setSpeech(replica) }
}
