/// Decides when a leader proposes the next command of a bulk transfer, and how large it may be.
///
/// The log is ordered, so every write waits for the uncommitted bulk before it. The window keeps that near what the quorum commits in
/// the time of an idle commit and an allowance. It measures commits, so a slow member outside the quorum has no influence.
///
/// With random loss the target is longer, because retransmissions delay commits however little is in flight. After a
/// queue has overflowed it is shorter, because each overflow stalls all commits. Commands count with their compressed
/// size: a window of plain bytes would grow on text, and then admit seconds of an archive. If a link suddenly slows
/// down, writes wait once for what was admitted at the former rate.
package struct BulkWindow: Sendable {
  /// A command in flight.
  package struct Ticket: Sendable {
    fileprivate let size: BulkSize
    /// What was in flight with this command.
    fileprivate let flight: BulkSize
    fileprivate let time: Duration
    /// The time in which `flight` was admitted.
    fileprivate let span: Duration
    /// Whether the command is small and alone, so that it takes as long as an idle commit.
    fileprivate let isProbe: Bool
  }

  /// A command of at most so many bytes is an ordinary write, and needs no ticket.
  package static let freeBytes: Int = 4 << 10
  /// The delay that bulk may add to other writes. It grows with the time of an idle commit, because slow commits also vary more.
  private static let allowance: ClosedRange<Duration> =
    Duration.milliseconds(100)...Duration.milliseconds(300)
  private static let bounds: ClosedRange<Int> = (16 << 10)...AppendFlight.byteLimits.upperBound
  /// What 10 Mbit/s carry in 100 ms.
  private static let initialBytes: Int = 128 << 10
  /// Commands follow each other this much faster than the window turns over, so that it can grow.
  private static let pacingGain: Double = 1.25
  /// The plain bytes may take this multiple of the target delay. Their window only matters if a link does not compress.
  private static let plainSlack: Int = 2
  /// The window starts anew after so long without bulk. A long transfer pauses for one commit as often, to measure an idle commit.
  private static let memory: Duration = .seconds(20)
  /// A nearer quorum is taken to have a fast link, until a command exceeds the largest allowance.
  private static let distantRoundTrip: Duration = .milliseconds(10)
  /// On a fast link, commands stay large enough for the followers to store their pieces in packs.
  private static let fastCommandBytes: Int = 256 << 10
  /// A command that starts late by this much does not delay the next one.
  private static let timerSlack: Duration = .milliseconds(10)
  private static let keptProbes: Int = 3

  /// The shortest round trip to the quorum.
  package var roundTrip: Duration = .zero
  private var losses = LossMonitor()
  /// The time in which the window has last turned over.
  private var turnover: Duration = .zero
  private var flight = BulkSize()
  private var compressed = DelayWindow(bytes: initialBytes, within: bounds)
  private var plain = DelayWindow(bytes: initialBytes * plainSlack, within: bounds)
  /// The latest times of idle commits.
  private var probes: [Duration] = []
  private var lastEmpty: Duration = .zero
  /// When the command before those in flight was admitted.
  private var flightStart: Duration = .zero
  /// The largest window since `lastEmpty`.
  private var peak: Int = 0
  /// Whether the next command has to be alone in flight, to measure an idle commit.
  private var isDraining: Bool = false
  /// When the next command should follow. A whole window at once would overflow the queue of a link.
  package private(set) var nextStart: Duration = .zero
  private var lastUse: Duration?
  private var wasLate: Bool = false

  package init() {}

  private var idleCommit: Duration { probes.min() ?? .zero }
  private var isDistant: Bool { roundTrip >= Self.distantRoundTrip }
  private var isFast: Bool { !isDistant && !wasLate }
  /// Small commands pace a long link evenly. Large ones cost less processor time.
  private var commandsPerWindow: Int { isDistant ? 16 : 4 }

  /// The time that a bulk command should take.
  private var target: Duration {
    let usual = min(max(idleCommit, Self.allowance.lowerBound), Self.allowance.upperBound)
    return switch isDistant ? losses.cause : nil {
    case nil: idleCommit + max(usual, idleCommit / 2)
    case .overflow: idleCommit + max(usual, idleCommit) / 2
    case .random: idleCommit + max(usual, idleCommit * 2)
    }
  }

  /// The compressed bytes that may be uncommitted.
  package var bytes: Int { compressed.bytes }

  /// The size at which a command should end.
  package var commandSize: BulkSize {
    let least = isFast ? Self.fastCommandBytes : Self.bounds.lowerBound
    return BulkSize(
      plain: max(least, plain.bytes / commandsPerWindow),
      compressed: max(least, compressed.bytes / commandsPerWindow))
  }

  /// The size above which a patch for the followers has to be split. That costs bytes and time, so it is higher than `commandSize`.
  package var patchBytes: Int {
    isFast ? .max : max(compressed.bytes, Self.initialBytes / 2)
  }

  /// The plain bytes that a session needs in flight because the quorum is far away.
  package var bytesForDistance: Int { isDistant ? plain.bytes : 0 }

  /// Whether a transfer uses a large part of the window.
  package var isBusy: Bool { flight.compressed * 2 >= compressed.bytes || flight.plain * 2 >= plain.bytes }

  /// Takes the latest measurements of the connections to the members.
  package mutating func observe(_ links: [NodeID: LinkSample], now: Duration) {
    // Members beyond the quorum do not matter.
    losses.observe(links.filter { $1.minRTT <= idleCommit }, now: now)
  }

  /// Forgets the rate after a long pause, because the quorum may be another one by now.
  package mutating func expire(now: Duration) {
    guard flight.plain == 0, let lastUse, now - lastUse >= Self.memory else { return }
    let former = self
    self = BulkWindow()
    probes = former.probes
    roundTrip = former.roundTrip
  }

  /// - Returns: `nil` if the command has to wait until another one ends.
  package mutating func admit(_ size: BulkSize, now: Duration) -> Ticket? {
    let isAlone = flight.plain == 0
    if isAlone {
      isDraining = false
      lastEmpty = now
      flightStart = now
      peak = 0
    }
    guard flight.compressed < compressed.bytes, flight.plain < plain.bytes, !isDraining else { return nil }
    flight += size
    if isDistant {
      let share = min(1, Double(size.compressed) / Double(bytes))
      nextStart = max(nextStart, now - Self.timerSlack) + turnover * (share / Self.pacingGain)
    }
    let isSmall = size.compressed <= max(bytes * 2 / commandsPerWindow, Self.initialBytes / 2)
    return Ticket(size: size, flight: flight, time: now, span: now - flightStart, isProbe: isAlone && isSmall)
  }

  package mutating func committed(_ ticket: Ticket, now: Duration) {
    failed(ticket)
    lastUse = now
    flightStart = ticket.time
    let delay = now - ticket.time
    // The command's own transmission is no part of an idle commit.
    let transmission = ticket.isProbe ? min(target / commandsPerWindow, delay / 4) : .zero
    note(max(delay - transmission, min(delay, idleCommit)), isProbe: ticket.isProbe)
    if delay > idleCommit + Self.allowance.upperBound { wasLate = true }
    // After a retransmission many commands commit at once, which says nothing about the rate.
    let interval = max(delay, ticket.span)
    turnover = min(interval, target)
    compressed.acknowledged(
      ticket.size.compressed, of: ticket.flight.compressed, after: interval, target: target, now: now)
    plain.acknowledged(
      ticket.size.plain, of: ticket.flight.plain, after: interval, target: target * Self.plainSlack, now: now)
    // A window that keeps shrinking may aim at a time that the quorum cannot reach any more.
    peak = max(peak, bytes)
    let isInDoubt = bytes * 3 < peak || ticket.isProbe && delay > target
    if isInDoubt || now - lastEmpty >= Self.memory { isDraining = true }
  }

  /// Frees the room of a command that was not committed here.
  package mutating func failed(_ ticket: Ticket) { flight -= ticket.size }

  /// Takes the time of a command without a ticket, such as the one that opens a session.
  package mutating func committedOther(in delay: Duration) { note(delay, isProbe: flight.plain == 0) }

  private mutating func note(_ delay: Duration, isProbe: Bool) {
    if isProbe || probes.isEmpty || delay < idleCommit { probes = (probes + [delay]).suffix(Self.keptProbes) }
  }
}

/// What a command costs on the links to the members.
package struct BulkSize: Hashable, Sendable, AdditiveArithmetic {
  package static let zero: BulkSize = BulkSize()

  /// The bytes on a link that does not compress.
  package let plain: Int
  /// An estimate of the bytes on a link that does.
  package let compressed: Int

  package init(plain: Int = 0, compressed: Int = 0) {
    self.plain = plain
    self.compressed = compressed
  }

  package static func + (lhs: Self, rhs: Self) -> Self {
    BulkSize(plain: lhs.plain + rhs.plain, compressed: lhs.compressed + rhs.compressed)
  }

  package static func - (lhs: Self, rhs: Self) -> Self {
    BulkSize(plain: lhs.plain - rhs.plain, compressed: lhs.compressed - rhs.compressed)
  }
}
