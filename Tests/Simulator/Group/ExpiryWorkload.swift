import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// What happens to keys with deadlines, by the name that a run prints. In 200 seeds, each of them happens.
package enum ExpiryEvent: String, CaseIterable, Sendable {
  case expiry = "a key expired"
  case survival = "a refreshed key seen after its old deadline"
  case overtakenExpiry = "a refresh committed ahead of the expiry that it raced with"
  case lateRefresh = "a refresh of a key that had expired"
  case clockJump = "a jump of a leader's clock"
  case leaderEnded = "a leader ended while keys were due"
  case repair = "a repair of a state with deadlines"
}

/// The keys with deadlines in a simulated group, and what their clients were told.
struct ExpiryWorkload {
  /// A put, or a change of the deadline alone.
  struct Write {
    enum Result: Sendable {
      /// It may take effect at any index, or never.
      case unknown
      case applied(LogIndex, overtookExpiry: Bool)
      case noEffect
    }

    /// `nil`: the key does not expire.
    let deadline: KeyDeadline?
    let result = AsyncCondition(Result.unknown)
  }

  static let name = KeyspaceName("tokens") ?? .default

  /// By member: how far its wall clock is from the true time.
  let skews: [AsyncCondition<Duration>]
  /// By the number of the key, in the order of the calls.
  var writes: [[Write]] = []
  /// The latest time that any leader's clock has shown.
  var leadersTime = KeyDeadline(clamping: 0)
  var counts: [ExpiryEvent: Int] = [:]
  var hasEnded = false
  private var survivors: Set<Int> = []

  init(members: Int, using random: inout SeededRandom) {
    skews = (0..<members).map { _ in AsyncCondition(Self.skew(using: &random)) }
  }

  static func skew(using random: inout SeededRandom) -> Duration { .milliseconds(random.below(3000) - 1500) }

  static func key(_ number: Int) -> [UInt8] { Array("token \(number)".utf8) }

  func wallClock(of position: Int, on clock: VirtualClock) -> @Sendable () -> KeyDeadline {
    { [skew = skews[position]] in KeyDeadline(clamping: 1 << 40) + (clock.now + skew.withLock { $0 }) }
  }

  mutating func count(_ event: ExpiryEvent) { counts[event, default: 0] += 1 }

  /// Checks that a key has a deadline that a client gave it, and that it is gone only if that has passed.
  /// - Returns: the key's deadline, if it exists and has one.
  @discardableResult
  mutating func check(_ number: Int, in view: StateView) throws -> KeyDeadline? {
    var last: (index: LogIndex, deadline: KeyDeadline?)?
    var possible: [KeyDeadline?] = []
    for write in writes[number] {
      switch write.result.withLock({ $0 }) {
      case .unknown: possible.append(write.deadline)
      case .applied(let index, _) where index <= view.index && index > last?.index ?? .zero:
        last = (index, write.deadline)
      case .applied, .noEffect: break
      }
    }
    guard let last else { return nil }
    possible.append(last.deadline)
    let key = Self.key(number)
    let deadline = try view.deadline(of: key, in: Self.name)
    let place = "token \(number) at entry \(view.index.rawValue)"
    guard let keyspace = view.keyspace(named: Self.name), try view.get(key, in: keyspace) != nil else {
      guard possible.contains(where: isDue) else { throw Broken("\(place) is gone before its deadline") }
      guard deadline == nil else { throw Broken("\(place) is gone, but has a deadline") }
      return nil
    }
    guard possible.contains(deadline) else { throw Broken("\(place) has another deadline than it was given") }
    if !isDue(deadline), isDue(writes[number][0].deadline), survivors.insert(number).inserted {
      count(.survival)
    }
    return deadline
  }

  private func isDue(_ deadline: KeyDeadline?) -> Bool { deadline.map { $0 <= leadersTime } ?? false }
}
