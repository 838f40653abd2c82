import StreamDiffCore
@testable import CoreSupport

/// Simulates, in virtual time, sessions that always have something to send, beside a client that writes.
struct GovernedNode {
  struct Session {
    var flow: Governor.Flow
    var chunk: ClosedRange<Int>
    /// Maximum time between a grant and the next request.
    var pause: Duration
    /// Time of the next request; `nil` while it waits.
    var asksAt: Duration?
    var waitsFor = 0
    var waitsSince = Duration.zero
    /// Longest wait since `forget`.
    var longestWait = Duration.zero
    /// Grants since `forget`.
    var grants: [(time: Duration, bytes: Int)] = []
  }

  var governor = Governor()
  private(set) var sessions: [Session] = []
  private(set) var now = Duration.zero
  private var random: SplitMix64
  /// Time between two writes; `nil` without writes.
  var writes: Duration?
  /// Latency of a write, by the bytes per second that are sent.
  var latency: (Double) -> Duration = { _ in .zero }
  private var nextWrite = Duration.zero
  /// Grants; those from `oldest` on are of the last 100 ms, and `recentBytes` is their sum.
  private var recent: [(time: Duration, bytes: Int)] = []
  private var oldest = 0
  private var recentBytes = 0

  init(seed: Int) { random = SplitMix64(seed: seed) }

  mutating func join(chunk: ClosedRange<Int>, pause: Duration, rateMax: UInt64? = nil) {
    let flow = governor.join(rateMax: rateMax.map { ByteRate(bytesPerSecond: $0) }, now: now)
    sessions.append(Session(flow: flow, chunk: chunk, pause: pause, asksAt: now))
  }

  mutating func leave(_ number: Int) { governor.leave(sessions.remove(at: number).flow) }

  mutating func forget() {
    for number in sessions.indices {
      sessions[number].grants.removeAll()
      sessions[number].longestWait = .zero
    }
  }

  /// Bytes per second that were granted in the last 100 ms.
  var rate: Double { Double(recentBytes) / 0.1 }

  mutating func run(for time: Duration) {
    let end = now + time
    if writes != nil { nextWrite = max(nextWrite, now) }
    while let next = nextEvent(), next <= end {
      precondition(next >= now, "nothing happens in the past")
      now = next
      forgetOld()
      if let writes, nextWrite <= now {
        governor.committed(in: latency(rate), now: now)
        nextWrite += writes
      }
      for number in sessions.indices where sessions[number].asksAt.map({ $0 <= now }) ?? false { ask(number) }
      for flow in governor.grants(now: now) {
        guard let number = sessions.firstIndex(where: { $0.flow == flow }) else {
          preconditionFailure("a grant for a session that has left")
        }
        granted(number)
      }
    }
    now = end
    forgetOld()
  }

  private mutating func forgetOld() {
    while oldest < recent.count, now - recent[oldest].time > .milliseconds(100) {
      recentBytes -= recent[oldest].bytes
      oldest += 1
    }
  }

  private mutating func nextEvent() -> Duration? {
    var times = sessions.compactMap(\.asksAt)
    if let time = governor.nextGrant() { times.append(max(time, now)) }
    if writes != nil { times.append(nextWrite) }
    return times.min()
  }

  private mutating func ask(_ number: Int) {
    let bytes = Int.random(in: sessions[number].chunk, using: &random)
    sessions[number].asksAt = nil
    (sessions[number].waitsFor, sessions[number].waitsSince) = (bytes, now)
    if governor.ask(sessions[number].flow, for: bytes, now: now) { granted(number) }
  }

  private mutating func granted(_ number: Int) {
    // Appending while a copy of the session exists would copy all its grants.
    sessions[number].grants.append((now, sessions[number].waitsFor))
    let session = sessions[number]
    precondition(session.waitsFor > 0, "a grant without a request")
    recent.append((now, session.waitsFor))
    recentBytes += session.waitsFor
    sessions[number].longestWait = max(session.longestWait, now - session.waitsSince)
    sessions[number].waitsFor = 0
    // A nanosecond at least: a session that takes no time at all would never let time pass.
    let maximum = max(1, session.pause / .nanoseconds(1))
    sessions[number].asksAt = now + .nanoseconds(Int64(Double.random(in: 1...maximum, using: &random)))
  }
}

extension GovernedNode.Session {
  var bytes: Int { grants.reduce(0) { $0 + $1.bytes } }

  /// Maximum, over all intervals, of the bytes granted above `rate`.
  func excess(over rate: Double) -> Double {
    var (level, maximum) = (0.0, 0.0)
    var last = Duration.zero
    for (time, bytes) in grants {
      level = max(0, level - (time - last) / .seconds(1) * rate) + Double(bytes)
      maximum = max(maximum, level)
      last = time
    }
    return maximum
  }
}
