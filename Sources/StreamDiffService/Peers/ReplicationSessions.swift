import StreamDiffCore
import StreamDiffFiles
import StreamDiffTransport
import StreamDiffWire
import Synchronization

/// The append senders of a replica. It keeps their tunables current and lists them for `Group.Status`.
final class ReplicationSessions: Sendable {
  /// Shown in place of a keyspace. No keyspace can have this name.
  private static let label = "(raft)"

  private struct State {
    var table: TuningTable?
    var senders: [(number: UInt64, sender: AppendSender)] = []
    /// Starts far above the numbers of sync sessions.
    var lastNumber: UInt64 = 1 << 48
    var gauge = PressureGauge()
    var pressure: ReplicationPressure = .low

    func settings(for address: String) -> AdaptationSettings {
      table?.replicationSettings(for: TuningPeer(connection: address)) ?? AdaptationSettings()
    }
  }

  private let state = Mutex(State())
  let totals = TransferTotals(kind: "replication")
  /// Gets the advice of each connection, whichever member has dialed it.
  let onAdvice: SharedClosure<@Sendable (LinkAdvice, _ peer: String) -> Void> = SharedClosure()

  func begin(to address: String, on stream: any PeerStream, recipient: PatchRecipient) -> AppendSender {
    stream.link.onAdvice { [onAdvice] in onAdvice.current?($0, address) }
    // A backlog yields to new writes. `BulkWindow` already limits the queue of a transfer.
    stream.link.yield { [weak self] in self?.pressure == .delayed ? .delayed : .low }
    return state.withLock { state in
      let sender = AppendSender(
        to: address, on: stream, settings: state.settings(for: address), recipient: recipient)
      totals.begin(sender.meter)
      state.lastNumber += 1
      state.senders.append((state.lastNumber, sender))
      return sender
    }
  }

  func end(_ sender: AppendSender) {
    totals.end(sender.meter)
    state.withLock { $0.senders.removeAll { $0.sender === sender } }
  }

  var pressure: ReplicationPressure { state.withLock { $0.pressure } }

  /// Updates `pressure`, and tells the replica how far away its quorum is and what its links lose.
  func measure(_ replica: Replica, roundTrips: [NodeID: ClosedRange<Duration>]) async {
    guard let group = replica.members, let bulk = replica.bulk else { return }
    let raft = replica.raft
    let isTransferring = bulk.window.isBusy
    let senders = state.withLock { state in
      state.pressure = state.gauge.update(
        raft, members: Members(group), roundTrips: roundTrips, isTransferring: isTransferring, now: .uptime)
      return state.senders
    }
    bulk.note(roundTrip: state.withLock { $0.gauge.distance })
    guard isTransferring else { return }
    var links: [NodeID: LinkSample] = [:]
    for (_, sender) in senders { links[sender.node] = await sender.sample() }
    bulk.observe(links)
  }

  /// Applies the server's tunables to present and future senders.
  func follow(_ table: TuningTable) {
    state.withLock { state in
      state.table = table
      for (_, sender) in state.senders { sender.tuning.change(to: state.settings(for: sender.address)) }
    }
  }

  /// - Parameter peers: the members as their leader sees them.
  func statuses(of peers: [PeerStatus]) -> [StatusResponse.SessionStatus] {
    state.withLock { $0.senders }.map { number, sender in
      var status = StatusResponse.SessionStatus()
      status.number = number
      status.peer = sender.address
      status.keyspace = Self.label
      status.isSending = true
      status.bytesSent = sender.meter.payloadBytes.value
      status.inFlight = UInt64(sender.meter.bytesInFlight)
      status.report = sender.meter.report
      let window = peers.first { $0.id == sender.node }?.appendWindow
      status.report?.bytesInFlight = UInt64(window ?? Limits.appendBytesInFlight.lowerBound)
      return status
    }
  }
}
