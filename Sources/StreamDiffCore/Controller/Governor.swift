private import DequeModule

/// Shares a node's sending among its sessions, by deficit round robin (Shreedhar, Varghese 1995) in encoded bytes;
/// holds each session below its own cap; and sends less while commits wait for it.
///
/// A session asks for one chunk at a time. Without a cap, and while commits are not late, the chunk is granted at
/// once. When the rate does not suffice, each session gets the same share, whatever the size of its chunks. Times
/// count from any moment; one that moves back counts as the latest.
///
/// `server-rate-max` also covers scans, file reads, mirrors and backups. It leaves out replication, repairs, watches,
/// short answers and gets of plain keys. A stream that a member relays from the leader counts at both members.
public struct Governor: Sendable {
  /// Identifies a session while it is open.
  public struct Flow: Hashable, Sendable {
    fileprivate let number: UInt64
  }

  /// What keeps a session from sending faster.
  public enum Throttle: Hashable, Sendable {
    /// The session's own cap.
    case rateMax
    /// The node sends less, so that commits are not late.
    case node
  }

  /// Bytes that a turn is worth: a default chunk. A session keeps what it does not use, which is always less.
  public static let quantum = 64 << 10
  /// Time between two changes of the node's rate.
  public static let period = Duration.milliseconds(200)
  /// Minimum rate of the node, in bytes per second: transfers go on, however long commits take.
  public static let minimumRate = 1.0 * 1024 * 1024
  /// Factor from the rate sent to the new rate when commits are late.
  static let backoff = 0.7
  /// Factor by which the rate rises in each period afterwards.
  static let growth = 1.1

  private struct Session {
    var cap: TokenBucket?
    var deficit = 0
    /// Bytes that it waits to send.
    var request: Int?
    var throttle: Throttle?
  }

  private var last = 0 as UInt64
  private var sessions: [Flow: Session] = [:]
  /// Sessions that wait for a turn.
  private var round: Deque<Flow> = []
  /// Sessions that wait at their own cap.
  private var capped: [Flow] = []

  /// The node's rate; `nil` while it has no limit.
  private var node: TokenBucket?
  /// An operator's limit for all sessions together, in bytes per second.
  private var ceiling: Double?
  private var commits = CommitLatencyMonitor()
  /// Whether commits were late when the last period ended.
  private var isLate = false
  private var now = Duration.zero
  private var periodStart = Duration.zero
  /// Bytes sent in this period.
  private var sent = 0
  /// Whether the node's rate held anybody back in this period.
  private var isThrottled = false
  private var lastRate = 0.0
  /// How often late commits lowered the node's rate.
  public private(set) var slowdowns: UInt64 = 0

  public init() {}

  /// Maximum bytes per second of all sessions together; `nil` without one.
  public var rate: Double? { node?.rate }

  /// Bytes per second that all sessions together sent in the last period.
  public mutating func sentRate(now: Duration) -> Double {
    advance(to: now)
    return lastRate
  }

  /// Limits the sum of all sessions. It applies to waiting chunks, too: call `grants` afterwards.
  package mutating func limitSum(to rate: ByteRate?, now: Duration) {
    advance(to: now)
    ceiling = rate.map { Double($0.bytesPerSecond) }
    release()
  }

  // MARK: Sessions

  public mutating func join(rateMax: ByteRate?, now: Duration) -> Flow {
    advance(to: now)
    last += 1
    let flow = Flow(number: last)
    sessions[flow] = Session(
      cap: rateMax.map { TokenBucket(rate: Double($0.bytesPerSecond), now: self.now) })
    return flow
  }

  /// Closes a session. A chunk that it waits for is not granted any more.
  public mutating func leave(_ flow: Flow) {
    guard sessions.removeValue(forKey: flow) != nil else { return }
    round.removeAll { $0 == flow }
    capped.removeAll { $0 == flow }
    if sessions.isEmpty { release() }
  }

  /// Number of open sessions.
  public var count: Int { sessions.count }

  public func contains(_ flow: Flow) -> Bool { sessions[flow] != nil }

  /// Changes a session's cap. It applies to a waiting chunk, too: call `grants` afterwards.
  public mutating func change(_ flow: Flow, rateMax: ByteRate?, now: Duration) {
    advance(to: now)
    guard let rateMax else {
      sessions[flow]?.cap = nil
      return
    }
    let rate = Double(rateMax.bytesPerSecond)
    guard rate != sessions[flow]?.cap?.rate else { return }
    if sessions[flow]?.cap?.change(to: rate, now: self.now) == nil {
      sessions[flow]?.cap = TokenBucket(rate: rate, now: self.now)
    }
  }

  /// - Returns: what throttled the session since the last call, or does so now.
  public mutating func takeThrottle(_ flow: Flow) -> Throttle? {
    guard let session = sessions[flow] else { return nil }
    if session.request == nil { sessions[flow]?.throttle = nil }
    return session.throttle
  }

  // MARK: Sending

  /// Asks to send a chunk. The session must not be waiting for another.
  /// - Parameter bytes: above zero.
  /// - Returns: whether it may be sent now; otherwise `grants` will name the session.
  public mutating func ask(_ flow: Flow, for bytes: Int, now: Duration) -> Bool {
    advance(to: now)
    guard var session = sessions[flow] else { preconditionFailure("a session that has left asks to send") }
    precondition(bytes > 0 && session.request == nil, "\(bytes) bytes, after \(session.request ?? 0)")
    let isCapped = session.cap.map { $0.ready(for: bytes) > self.now } ?? false
    if !isCapped, round.isEmpty, node.map({ $0.ready(for: bytes) <= self.now }) ?? true {
      session.cap?.take(bytes, now: self.now)
      sessions[flow] = session
      count(bytes)
      return true
    }
    session.request = bytes
    if isCapped { session.throttle = .rateMax }
    sessions[flow] = session
    if isCapped { capped.append(flow) } else { enter(flow) }
    return false
  }

  /// - Returns: the sessions that may now send what they asked for, in order.
  public mutating func grants(now: Duration) -> [Flow] {
    advance(to: now)
    guard !round.isEmpty || !capped.isEmpty else { return [] }
    releaseCapped()
    var granted: [Flow] = []
    while let front = front(), front.ready <= self.now {
      let (flow, bytes) = (front.flow, front.bytes)
      guard front.isItsTurn || takesTurn(flow, bytes) else { continue }
      // A turn may have begun with less than the chunk needs.
      guard node.map({ $0.ready(for: bytes) <= self.now }) ?? true else { break }
      round.removeFirst()
      sessions[flow]?.request = nil
      sessions[flow]?.deficit -= bytes
      sessions[flow]?.cap?.take(bytes, now: self.now)
      count(bytes)
      granted.append(flow)
    }
    for flow in round { sessions[flow]?.throttle = .node }
    if !round.isEmpty { isThrottled = true }
    return granted
  }

  /// The time of the next grant, unless something changes before; `nil` while nobody waits.
  public func nextGrant() -> Duration? {
    (capped.compactMap(ready) + [front()?.ready].compactMap(\.self)).min()
  }

  private mutating func count(_ bytes: Int) {
    sent += bytes
    node?.take(bytes, now: now)
  }

  /// When the session's cap lets its chunk pass; `nil` if it has left.
  private func ready(_ flow: Flow) -> Duration? {
    guard let session = sessions[flow] else { return nil }
    return session.cap?.ready(for: session.request ?? 0) ?? now
  }

  private mutating func releaseCapped() {
    let waiting = exchange(&capped, with: [])
    for flow in waiting {
      if let ready = ready(flow), ready > now { capped.append(flow) } else { enter(flow) }
    }
  }

  /// Queues a session for its turn: first if its present turn still covers the chunk, else last.
  private mutating func enter(_ flow: Flow) {
    guard let session = sessions[flow], let bytes = session.request else { return }
    if session.deficit >= bytes { round.prepend(flow) } else { round.append(flow) }
  }

  /// The next session, and when it may send. A turn begins only when all of it could be sent: until then, sessions that
  /// have just sent something come back and continue their turns.
  private func front() -> (flow: Flow, bytes: Int, isItsTurn: Bool, ready: Duration)? {
    guard let flow = round.first, let session = sessions[flow], let bytes = session.request else {
      return nil
    }
    let isItsTurn = session.deficit >= bytes
    return (flow, bytes, isItsTurn, node?.ready(for: isItsTurn ? bytes : Self.quantum) ?? now)
  }

  /// - Returns: whether the turn covers the chunk. Otherwise the session waits for its next one, behind the others.
  private mutating func takesTurn(_ flow: Flow, _ bytes: Int) -> Bool {
    let deficit = (sessions[flow]?.deficit ?? 0) + Self.quantum
    sessions[flow]?.deficit = deficit
    if deficit >= bytes { return true }
    round.append(round.removeFirst())
    return false
  }

  // MARK: Commits

  /// Takes the time from accepting to applying a write that is not part of a transfer.
  public mutating func committed(in latency: Duration, now: Duration) {
    advance(to: now)
    commits.committed(in: latency)
  }

  /// Whether others wait too long for their writes, whatever the reason: what can wait makes way.
  public mutating func areCommitsLate(now: Duration) -> Bool {
    advance(to: now)
    return isLate
  }

  /// Ends the period when it is over. Late commits lower the rate below what was sent; then it rises until it throttles
  /// nobody.
  private mutating func advance(to time: Duration) {
    now = max(now, time)
    let length = now - periodStart
    guard length >= Self.period else { return }
    let sentRate = Double(sent) / length.seconds
    lastRate = sentRate
    let verdict = commits.verdict(now: now)
    isLate = verdict != .free
    switch verdict {
    case .late:
      // At so low a rate, transfers are not the reason.
      if sentRate > Self.minimumRate {
        slowdowns += 1
        use(max(Self.minimumRate, Self.backoff * min(sentRate, rate ?? sentRate)))
      }
    case .free:
      if isThrottled, let rate { use(rate * Self.growth) } else { release() }
    case .unknown: break
    }
    (periodStart, sent, isThrottled) = (now, 0, !round.isEmpty)
  }

  private mutating func release() {
    if let ceiling { use(ceiling) } else { node = nil }
  }

  private mutating func use(_ wanted: Double) {
    let rate = min(wanted, ceiling ?? wanted)
    if node?.change(to: rate, now: now) == nil { node = TokenBucket(rate: rate, now: now) }
  }
}

/// Limits a rate, and allows bursts.
///
/// Over any time T it lets at most `rate × T` and one burst pass (or one request, where that is larger). It begins
/// empty: from its start on at most `rate × T` passes, and the part of one request above a burst. Leaving and coming
/// back therefore gains nothing.
struct TokenBucket: Hashable, Sendable {
  /// Seconds of the rate that one burst may catch up: more than a timer is late.
  static let burstTime = 0.05
  /// Minimum burst in bytes: at low rates a default chunk still passes at once, without debt.
  static let minimumBurst = 64 << 10

  /// Bytes per second.
  private(set) var rate: Double
  /// When the bucket will be full if nothing is taken. A time is exact where a count of bytes would be rounded: what is
  /// ready at a time is ready then.
  private var full: Duration

  /// - Parameter rate: bytes per second; less than one counts as one.
  init(rate: Double, now: Duration) {
    self.rate = max(1, rate)
    full = now
    full += time(for: burst)
  }

  private var burst: Double { max(Double(Self.minimumBurst), rate * Self.burstTime) }

  private func time(for bytes: Double) -> Duration { Duration(rounding: bytes / rate) }

  /// When so many bytes may pass. More than one burst passes when the bucket is full, and leaves a debt.
  func ready(for bytes: Int) -> Duration { full - time(for: max(0, burst - Double(bytes))) }

  mutating func take(_ bytes: Int, now: Duration) { full = max(full, now) + time(for: Double(bytes)) }

  /// Changes the rate. What has accumulated stays, up to one burst at the new rate.
  mutating func change(to rate: Double, now: Duration) {
    let accumulated = burst - max(0, (full - now).seconds * self.rate)
    self.rate = max(1, rate)
    full = now + time(for: max(0, burst - accumulated))
  }
}

/// Detects whether transfers delay commits: compares the latency of other writes with its own recent minimum.
struct CommitLatencyMonitor: Sendable {
  /// Window of the minimum. Latency that stays high for so long, however little is sent, has other reasons.
  static let baselineWindow = Duration.seconds(30)
  /// Minimum rise that counts: a disk's sync varies by as much.
  static let minimumRise = Duration.milliseconds(5)
  /// How long a latency stays valid while nothing is written.
  static let memory = Duration.seconds(2)
  /// Writes kept in one period: the median of the latest so many is as good as that of all.
  static let samples = 31

  enum Verdict {
    /// Nobody waits for a commit, or not for long.
    case free
    /// Commits were late in the last period.
    case late
    /// The latest commits were late, and there was none in the last period.
    case unknown
  }

  private var period: [Duration] = []
  private var next = 0
  private var baseline = WindowedFilter<Duration>.minimum(over: Self.baselineWindow)
  private var latest: (latency: Duration, time: Duration)?

  mutating func committed(in latency: Duration) {
    if period.count < Self.samples { period.append(latency) } else { period[next] = latency }
    next = (next + 1) % Self.samples
  }

  /// Ends a period.
  mutating func verdict(now: Duration) -> Verdict {
    let isNew = !period.isEmpty
    if isNew {
      let median = period.sorted()[period.count / 2]
      baseline.add(median, now: now)
      latest = (median, now)
      period.removeAll(keepingCapacity: true)
      next = 0
    }
    guard let latest, let minimum = baseline.value, now - latest.time <= Self.memory else { return .free }
    guard latest.latency > minimum + max(Self.minimumRise, minimum) else { return .free }
    return isNew ? .late : .unknown
  }
}
