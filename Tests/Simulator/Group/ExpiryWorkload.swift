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
  case outvotedLeader = "a deadline refused by a leader whose clock is outvoted"
  case disputedClock = "a deadline set without an agreeing majority of clocks"
  case heldLock = "a lock taken"
  case repeatedClaim = "a retry that was told the deadline of its first attempt"
  case lateClaim = "a lock that had expired when its client heard of it"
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

  /// The true time at the start of a run.
  static let epoch = KeyDeadline(clamping: 1 << 40)
  /// Covers the error of correct clocks, and the drift of a process's own clock while it trusts a report.
  static let clockNoise = Duration.milliseconds(250)
  /// How much sooner than its TTL a key may go.
  static let clockBound = ExpiryRules().clockTolerance + clockNoise

  /// The position of the member whose clock is wrong.
  let faulty: Int
  /// By member: how far its wall clock is from the true time.
  let skews: [AsyncCondition<Duration>]
  /// By the number of the key, in the order of the calls.
  var writes: [[Write]] = []
  var locks = [LockClient](repeating: LockClient(), count: LockClient.count)
  var counts: [ExpiryEvent: Int] = [:]
  var hasEnded = false
  private var survivors: Set<Int> = []

  init(members: Int, using random: inout SeededRandom) {
    let faulty = random.below(members)
    self.faulty = faulty
    skews = (0..<members).map {
      AsyncCondition($0 == faulty ? Self.wrongSkew(using: &random) : .milliseconds(random.below(100) - 50))
    }
  }

  /// Within the tolerance, just beyond it, or up to a day.
  static func wrongSkew(using random: inout SeededRandom) -> Duration {
    let limit = [1500, 10_000, 86_400_000][random.below(3)]
    return .milliseconds(random.below(2 * limit) - limit)
  }

  /// - Parameter value: `nil` changes the deadline alone.
  static func batch(_ key: [UInt8], value: [UInt8]?, deadline: KeyDeadline?) throws -> OperationBatch {
    let operation =
      value.map { Operation(key: key, value: $0, deadline: deadline) }
      ?? Operation(settingDeadline: deadline, of: key)
    return OperationBatch(
      keyspace: value == nil ? name.deadlines : name, kind: .plain,
      operations: try EncodedOperations([operation]))
  }

  static func key(_ number: Int) -> [UInt8] { Array("token \(number)".utf8) }

  func wallClock(of position: Int, on clock: VirtualClock) -> @Sendable () -> KeyDeadline {
    { [skew = skews[position]] in Self.epoch + (clock.now + skew.withLock { $0 }) }
  }

  mutating func count(_ event: ExpiryEvent) { counts[event, default: 0] += 1 }

  /// Checks that a key has a deadline that a client gave it, and that it is gone only if that has passed on a correct clock.
  /// - Returns: the key's deadline, if it exists and has one.
  @discardableResult
  mutating func check(_ number: Int, in view: StateView, at time: KeyDeadline) throws -> KeyDeadline? {
    func isDue(_ deadline: KeyDeadline?) -> Bool { deadline.isDue(at: time + Self.clockNoise) }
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
}
