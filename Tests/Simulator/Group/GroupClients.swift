import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import Synchronization

/// What clients of a group did and were told. Each does one call at a time, and gives up when it takes too long.
struct GroupClients {
  /// A call that has ended, as its client learned it.
  struct Answer: Sendable {
    /// What a read returned, or the entry of a write.
    enum Success: Sendable {
      case read(Int?)
      case wrote(LogIndex)
    }

    var call: Int
    var instant: Duration
    var result: Result<Success, ReplicaError>
  }

  /// Answers that came since the last look.
  final class Answers: Sendable {
    private let list = Mutex<[Answer]>([])
    func add(_ answer: Answer) { list.withLock { $0.append(answer) } }
    func take() -> [Answer] {
      var taken: [Answer] = []
      list.withLock { if !$0.isEmpty { swap(&taken, &$0) } }
      return taken
    }
  }

  /// What became of a call.
  struct Outcome {
    var client: Int
    var key: Int
    /// `nil` after a success.
    var failure: ReplicaError?
    /// The entry of a write that was acknowledged.
    var entry: (index: LogIndex, payload: [UInt8])?
    var isFollowerRead = false
  }

  private struct Open {
    var client: Int
    var key: Int
    var call: KeyHistory.Call
    /// What a write puts into the log.
    var payload: [UInt8] = []
    var isFollowerRead = false
  }

  /// Keys that are in use at a time. When one has many calls, another takes its place.
  private static let keys = 4
  private static let callsOfKey = 50

  let answers = Answers()
  private var open: [Int: Open] = [:]
  private var lastCall = 0
  private var used = Array(0..<keys)
  private var histories: [Int: KeyHistory] = [:]
  private(set) var acknowledged = 0
  private(set) var reads = 0
  private(set) var unknown = 0
  /// The replica that each client asks next.
  private var targets: [Int]

  init(count: Int) { targets = Array(repeating: 0, count: count) }

  var count: Int { targets.count }
  func target(of client: Int) -> Int { targets[client] }
  /// Every key that was ever written.
  var allKeys: [Int] { histories.keys.sorted() }

  // MARK: Calls

  private mutating func begin(_ open: Open) -> Int {
    lastCall += 1
    self.open[lastCall] = open
    return lastCall
  }

  /// A key that still has room in its history.
  mutating func key(using random: inout SeededRandom) -> Int {
    let slot = random.below(Self.keys)
    if histories[used[slot]]?.calls.count ?? 0 >= Self.callsOfKey {
      used[slot] = (used.max() ?? 0) + 1
    }
    return used[slot]
  }

  /// Begins a random call.
  /// - Returns: its number.
  mutating func call(
    by client: Int, to process: VirtualProcess, now: Duration, using random: inout SeededRandom
  ) throws -> Int {
    let key = key(using: &random)
    return random.below(3) > 0
      ? try write(key, by: client, to: process, now: now) : read(key, by: client, from: process, now: now)
  }

  /// Begins to write a value that nobody has written before.
  mutating func write(_ key: Int, by client: Int, to process: VirtualProcess, now: Duration) throws -> Int {
    let value = lastCall + 1
    let operation = Operation(
      key: Self.bytes(key), expectation: .any, change: .put(value: Self.bytes(value)))
    let command = Command.operations(
      OperationBatch(keyspace: .default, kind: .plain, operations: try EncodedOperations([operation])))
    let call = KeyHistory.Call(value, isRead: false, begin: now, end: nil)
    let number = begin(Open(client: client, key: key, call: call, payload: command.encode()))
    let (answers, clock) = (answers, process.clock)
    do throws(ReplicaError) {
      try process.replica.submit(command, now: process.time(at: now)) { result in
        let result = result.map { Answer.Success.wrote($0.index) }
        answers.add(Answer(call: number, instant: max(now, clock.now), result: result))
      }
    } catch {
      answers.add(Answer(call: number, instant: now, result: .failure(error)))
    }
    return number
  }

  /// Begins a linearizable read.
  mutating func read(_ key: Int, by client: Int, from process: VirtualProcess, now: Duration) -> Int {
    let call = KeyHistory.Call(nil, isRead: true, begin: now, end: nil)
    let number = begin(Open(client: client, key: key, call: call))
    let (answers, clock, store) = (answers, process.clock, process.replica.store)
    let isFollower = process.replica.status.raft.role == .follower
    open[number]?.isFollowerRead = isFollower
    let completion: ReadCompletion = { refusal in
      let result = refusal.map { .failure($0) } ?? Self.value(of: key, in: store)
      answers.add(Answer(call: number, instant: max(now, clock.now), result: result))
    }
    if isFollower {
      process.replica.confirmFollowerRead(completion)
    } else {
      process.replica.confirmRead(completion)
    }
    return number
  }

  private static func value(of key: Int, in store: StateStore) -> Result<Answer.Success, ReplicaError> {
    do {
      guard case .found(let value, _) = try store.get(bytes(key), in: .default, blocking: true) else {
        return .success(.read(nil))
      }
      return .success(.read(Int(String(decoding: value, as: UTF8.self))))
    } catch {
      return .failure(ReplicaError(.damaged, "\(error)"))
    }
  }

  static func bytes(_ number: Int) -> [UInt8] { Array("\(number)".utf8) }

  // MARK: Answers

  /// Takes what a client learned.
  /// - Returns: `nil` if the client had given up before.
  mutating func receive(_ answer: Answer, replicas: Int) -> Outcome? {
    guard var done = open.removeValue(forKey: answer.call) else { return nil }
    var outcome = Outcome(client: done.client, key: done.key)
    done.call.end = answer.instant
    switch answer.result {
    case .success(.read(let value)):
      done.call.value = value
      reads += 1
      outcome.isFollowerRead = done.isFollowerRead
      record(done)
    case .success(.wrote(let index)):
      outcome.entry = (index, done.payload)
      acknowledged += 1
      record(done)
    case .failure(let error):
      outcome.failure = error
      turn(done.client, replicas: replicas)
      if !done.call.isRead, error.code == .uncertain {
        done.call.end = nil
        unknown += 1
        record(done)
      }
    }
    return outcome
  }

  /// The client waits no longer.
  /// - Returns: the client; `nil` if the call has ended.
  mutating func giveUp(_ call: Int, replicas: Int) -> Int? {
    guard let abandoned = open.removeValue(forKey: call) else { return nil }
    turn(abandoned.client, replicas: replicas)
    if !abandoned.call.isRead {
      unknown += 1
      record(abandoned)
    }
    return abandoned.client
  }

  /// The client asks another replica from now on.
  mutating func turn(_ client: Int, replicas: Int) { targets[client] = (targets[client] + 1) % replicas }

  private mutating func record(_ done: Open) {
    histories[done.key, default: KeyHistory()].calls.append(done.call)
  }

  /// Calls that have no answer yet may take effect at any time.
  func check() throws {
    var histories = histories
    for (_, call) in open.sorted(by: { $0.key < $1.key }) where !call.call.isRead {
      histories[call.key, default: KeyHistory()].calls.append(call.call)
    }
    for (key, history) in histories.sorted(by: { $0.key < $1.key }) where !history.isLinearizable {
      let calls = history.calls.sorted { $0.begin < $1.begin }.map { call in
        "\(call.isRead ? "read" : "wrote") \(call.value.map(String.init) ?? "nothing") "
          + "\(call.begin)–\(call.end.map { "\($0)" } ?? "?")"
      }
      throw Broken("key \(key): no order explains: \(calls.joined(separator: "; "))")
    }
  }
}
