import NIOCore
import StreamDiffCore
import StreamDiffFiles
import StreamDiffTransport
import StreamDiffWire
import Synchronization

// One connection, from the hello to its end. Both sides say hello, and each may refuse the other: both are told.

extension PeerNetwork {
  static let path = "/streamdiff.v1.Peer/Exchange"
  /// How long a refused replica has to say why it refuses this one.
  private static let lastWords = Duration.seconds(1)
  /// What another process of a peer said before may arrive for so long after its end.
  private static let delay = Duration.milliseconds(500)

  /// Bounds of a connection that is made here: a peer that is gone is noticed within seconds.
  private static var limits: RPCLimits {
    var limits = RPCLimits()
    (limits.keepaliveInterval, limits.keepaliveTimeout) = (.seconds(1), .seconds(4))
    limits.blockedTimeout = .seconds(10)
    return limits
  }

  /// Connects, and returns or throws when the connection is over.
  func connect(to peer: PeerAddress, _ lane: PeerLane) async throws {
    guard !handlers.isFenced() else { throw GRPCStatus(.unavailable, "this member is fenced") }
    guard let address = ServerAddress(peer.address) else {
      throw GRPCStatus(.invalidArgument, ServerAddress.fault(of: peer.address))
    }
    let client = try await dialer.connect(
      to: address, limits: Self.limits, isControl: lane == .control, redials: true)
    defer { withExtendedLifetime(client) {} }
    let stream = try await client.open(Self.path)
    try await withTaskExecutorPreference(client.executor) {
      var own = handlers.ownHello()
      own.callee = peer.node
      try await stream.send(PeerMessage.hello(own, lane).encode())
      guard let (hello, _) = try await greeting(on: stream) else {
        throw GRPCStatus(.unavailable, "\(address) has ended the connection")
      }
      guard hello.node == peer.node else {
        throw GRPCStatus(
          .failedPrecondition, "\(address) is member \(hello.node.rawValue), not \(peer.node.rawValue)")
      }
      let key = client.serverCertificate?.keyID
      try await exchange(
        on: stream, with: hello, key: key, barredBy: barRefusal(of: hello, presenting: key), after: own, lane)
    }
  }

  /// Asks who listens at an address.
  func identify(_ peer: PeerAddress) async throws -> PeerHello {
    guard let address = ServerAddress(peer.address) else {
      throw GRPCStatus(.invalidArgument, ServerAddress.fault(of: peer.address))
    }
    let client = try await dialer.connect(to: address, limits: Self.limits, redials: true)
    defer { withExtendedLifetime(client) {} }
    let stream = try await client.open(Self.path, timeout: Dialer.connectTimeout)
    try await stream.send(PeerMessage.hello(handlers.ownHello(), .control).encode())
    guard let (hello, _) = try await greeting(on: stream) else {
      throw GRPCStatus(.unavailable, "it has ended the connection")
    }
    return hello
  }

  /// Serves a connection that another replica has made.
  func serve(_ stream: ServerStream) async throws {
    do {
      guard let (hello, lane) = try await greeting(on: stream) else { return }
      handlers.willAnswer(hello)
      let own = handlers.ownHello()
      let bar = barRefusal(of: hello, presenting: stream.caller.key)
      let shown = bar == nil ? own : own.concealingGroup(from: hello)
      try await stream.send(PeerMessage.hello(shown, lane).encode())
      do {
        try await exchange(on: stream, with: hello, key: stream.caller.key, barredBy: bar, after: own, lane)
      } catch {
        note(error, for: PeerLink.Key(node: hello.node, lane: lane))
        throw error
      }
    } catch let error as WireError {
      throw GRPCStatus(error)
    } catch let refusal as PeerRefusal {
      throw GRPCStatus(.failedPrecondition, refusal.detail)
    }
  }

  /// - Returns: the first message; `nil` at the end of the stream.
  /// - Throws: also `PeerRefusal` from a server that belongs to no group.
  private func greeting(on stream: some PeerStream) async throws -> (PeerHello, PeerLane)? {
    guard let bytes = try await stream.next() else { return nil }
    let message = try PeerMessage(decoding: bytes)
    if case .refusal(let refusal) = message { throw refusal }
    guard case .hello(let hello, let lane) = message else {
      throw WireError(.malformed, "a member says hello first")
    }
    return (hello, lane)
  }

  /// - Parameter own: what this replica has said.
  private func exchange(
    on stream: some PeerStream, with hello: PeerHello, key: KeyID?, barredBy bar: PeerRefusal?,
    after own: PeerHello, _ lane: PeerLane
  ) async throws {
    let isMember: Bool
    let stranger: PeerRefusal? =
      handlers.ownHello().refusal(ofForeign: hello) ?? bar ?? releaseRefusal(of: hello)
    do {
      if let stranger { throw stranger }
      isMember = try await judge(hello)
    } catch let refusal as PeerRefusal {
      try await stream.send(PeerMessage.refusal(refusal).encode())
      stream.halfClose()
      await hearRefusal(on: stream, by: hello.node, isStranger: stranger != nil || refusal.code == .copied)
      throw refusal
    }
    if isMember { note(key, of: hello) }
    let recipient = PatchRecipient(hello, patches: handlers.patches)
    let appends =
      lane == .bulk ? replication.begin(to: address(of: hello), on: stream, recipient: recipient) : nil
    defer { if let appends { replication.end(appends) } }
    let queue = PeerQueue { [handlers] element in
      guard appends?.offer(element) ?? stream.offer(element.encode()) else { return false }
      if element.entries != nil { handlers.delivered(hello.node) }
      return true
    }
    let link = PeerLink(hello, lane, queue, on: stream.link, isMember: isMember, now: now)
    try open(link)
    report(new: link)
    defer { probe(after: link) }
    do {
      // Whoever joined a group, or heard of new members, since they greeted each other has ended all links before this one.
      guard (own.group == nil) == (handlers.ownHello().group == nil), try isMember || !handlers.admit(hello)
      else {
        throw GRPCStatus(.unavailable, "the members have changed")
      }
      try await race(
        { try await self.receive(from: stream, link, appends) },
        { try await self.send(to: stream, link, appends) },
        { try await link.untilEnded() })
      end(link, "the peer has ended the connection")
    } catch {
      end(link, "\(error)")
      throw error
    }
  }

  private func address(of hello: PeerHello) -> String {
    state.withLock { $0.peers.first { $0.node == hello.node }?.address } ?? "member \(hello.node.rawValue)"
  }

  /// - Returns: whether it is a member.
  /// - Throws: `PeerRefusal`, or `CancellationError`.
  private func judge(_ hello: PeerHello) async throws -> Bool {
    guard hello.node != node else {
      throw PeerRefusal(.foreign, "member \(node.rawValue) is another server: --node-id has to differ")
    }
    let other = try await otherProcess(than: hello)
    if let other, other.directory == hello.directory {
      // Nobody remembers what it says of the directory: the original may have lost what was copied before its sync.
      throw PeerRefusal(
        .copied,
        "member \(node.rawValue) still hears another process of data directory \(hello.directory): a copy cannot run "
          + "beside its original")
    }
    let isMember = try handlers.admit(hello)
    if let other {
      throw PeerRefusal(
        .foreign,
        "member \(node.rawValue) hears another server with --node-id \(hello.node.rawValue), whose data directory is "
          + "\(other.directory), not \(hello.directory): --node-id has to differ")
    }
    return isMember
  }

  /// Waits until it is clear whether another process of this node id still answers.
  private func otherProcess(than hello: PeerHello) async throws -> PeerHello? {
    let key = PeerLink.Key(node: hello.node, lane: .control)
    var (began, last) = (now, now)
    while let link = state.withLock({ $0.links[key] }), link.hello.process != hello.process {
      if link.lastHeard > began + Self.delay { return link.hello }
      // After a pause of this process, the other one gets its time again.
      if now - last > Self.silenceLimit / 4 { began = now }
      if now - began > Self.silenceLimit { break }
      last = now
      try await Task.sleep(for: .milliseconds(20))
    }
    return nil
  }

  /// Waits for the end of a connection to a replica that was refused. It may refuse this one.
  private func hearRefusal(on stream: some PeerStream, by sender: NodeID, isStranger: Bool) async {
    let report = isStranger ? handlers.refusedByStranger : handlers.refused
    _ = try? await withDeadline(.now + Self.lastWords) {
      while let bytes = try? await stream.next() {
        guard case .refusal(let refusal)? = try? PeerMessage(decoding: bytes) else { continue }
        report(refusal, sender)
      }
    }
  }

  private func receive(from stream: some PeerStream, _ link: PeerLink, _ appends: AppendSender?) async throws
  {
    let sender = link.key.node
    var chunks = MessageChunkReader()
    var deliveries: PlacingDeliveries = PlacingDeliveries(from: sender, to: handlers)
    while let bytes = try await stream.next() {
      link.heard(now: now)
      var received = try PeerMessage(known: bytes)
      if case .chunk(let chunk) = received {
        guard let whole = try chunks.receive(chunk) else { continue }
        received = try PeerMessage(known: ByteBuffer(bytes: whole))
      }
      if case .patchedAppend(let patched) = received, link.key.lane == .bulk {
        received = .raft(.append(await rebuild(patched, on: link)))
      }
      link.note(received)
      switch received {
      case nil, .hello: break
      case .chunk: throw WireError(.malformed, "a chunk contains another chunk")
      case .patchedAppend: throw WireError(.malformed, "a patched append on the control lane")
      case .patchMissed(let last): appends?.patchMissed(through: last)
      case .refusal(let refusal):
        handlers.refused(refusal, sender)
        throw refusal
      case .promise(let promise):
        if link.isMember { handlers.promised(promise, sender) }
        // Promises arrive once a second in every role.
        handlers.patches.expire()
      case .probe(let number): link.queue.add(PeerQueue.Element(message: .probeEcho(number)))
      case .probeEcho(let number): link.probes.withLock { $0.meter.echoed(number, now: now) }
      case .weight(let report):
        link.probes.withLock { $0.received(report, now: now) }
        if link.isMember, let time = report.clock { handlers.heardClock(time, sender) }
      case .root(let root): if link.isMember { handlers.found(root, sender) }
      case .raft(let message):
        if case .heartbeat(let heartbeat) = message { answer(heartbeat, from: sender) }
        if case .appendAnswer(let answer) = message { appends?.receive(answer) }
        if link.isMember || !message.isAnswer { await deliveries.deliver(message) }
      }
      if link.key.lane == .bulk { await handlers.waitForRoom() }
    }
  }

  private func send(to stream: some PeerStream, _ link: PeerLink, _ appends: AppendSender?) async throws {
    if let appends { return try await appends.run(link.queue) { handlers.delivered(link.key.node) } }
    while true {
      let element = try await link.queue.take()
      try await stream.send(element.encode())
      if element.entries != nil { handlers.delivered(link.key.node) }
    }
  }
}

extension PeerMessage {
  /// - Returns: `nil` for what only a newer version says.
  fileprivate init?(known bytes: ByteBuffer) throws(WireError) {
    do throws(WireError) { try self.init(decoding: bytes) } catch {
      if error.code == .unsupported { return nil }
      throw error
    }
  }
}

extension Message {
  /// Whether it counts only from members.
  fileprivate var isAnswer: Bool {
    switch self {
    case .preVoteAnswer, .voteAnswer, .heartbeatAnswer, .appendAnswer, .readIndexAnswer: true
    case .preVote, .vote, .heartbeat, .append, .timeoutNow, .readIndex: false
    }
  }
}
