import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite struct FailoverTests {
  typealias Failure = Failover<Character>.Failure

  @Test(
    "servers are tried in turn, a named leader at once, and a wait follows when all were tried",
    arguments: [
      ("A", [.broken, .unreachable, .unavailable], "A~A~A~A"),
      ("ABC", [.unreachable, .broken, .unavailable, .broken], "ABC~AB"),
      ("AAB", [.unreachable, .broken], "AB~A"),  // a name that comes twice counts once
      ("ABC", [.notLeader("C")], "AC"),
      ("AB", [.notLeader("X"), .broken], "AXB"),
      // The others do not know yet that their leader is gone.
      ("ABC", [.notLeader("C"), .unreachable, .notLeader("C")], "ACB~C"),
      // Two that name each other, one that names itself, and ever new names.
      ("AB", [.notLeader("B"), .notLeader("A")], "AB~A"),
      ("A", [.notLeader("A"), .notLeader("A")], "A~A~A"),
      ("A", [.notLeader("P"), .notLeader("Q"), .notLeader("R"), .notLeader("S")], "APQR~A"),
      ("AB", [.silent, .unavailable], "AB~A"),
      ("AB", [.silent, .broken], "AB."),
    ] as [(String, [Failure], String)])
  func path(servers: String, failures: [Failure], expected: String) {
    var run = Run(servers)
    for failure in failures { run.fail(failure) }
    #expect(run.path == expected)
  }

  @Test("a round ends without a server that was bypassed, unless it is named as the leader")
  func bypassed() {
    var random = SplitMix64(seed: 1)
    var failover = Failover(Array("AB"), isPatient: false)
    failover.bypassed("A")
    #expect(
      failover.failed(.notLeader("A"), at: "B", now: .zero, using: &random) == .connect("A", after: .zero))
    #expect(failover.failed(.unavailable, at: "B", now: .zero, using: &random) == .giveUp)
  }

  @Test("without patience every server is tried once")
  func once() {
    var run = Run("ABC", isPatient: false)
    for _ in 0..<3 { run.fail(.unavailable) }
    #expect(run.path == "ABC.")
  }

  @Test("a server that is gone gets eight attempts in about eight seconds; progress makes them begin anew")
  func restart() {
    var run = Run("A")
    while run.server != nil { run.fail(.unreachable) }
    #expect(run.attempts.count == Backoff.reconnect.steps.count + 1)
    #expect(.seconds(6)...(.seconds(10)) ~= run.now)
    run = Run("A")
    for progress in 1...500 as ClosedRange<UInt64> { run.fail(.broken, progress: progress) }
    #expect(run.server == "A" && run.now < .seconds(500) * 0.02 * 1.2)
    while run.server != nil { run.fail(.broken, progress: 3) }  // less than before is no progress
    #expect(run.attempts.count == 500 + Backoff.reconnect.steps.count)
  }

  @Test("after progress no server counts as tried")
  func progress() {
    var run = Run("ABC")
    run.fail(.notLeader("C"))
    run.fail(.broken, progress: 1)
    #expect(run.path == "ACA")
  }

  @Test("a network that swallows everything is given up after 30 s")
  func blackHole() {
    var run = Run("ABC")
    while run.server != nil { run.fail(.unreachable, after: .seconds(10)) }
    #expect(run.now == .seconds(30))
  }

  @Test("a leader that appears within eight seconds is found at most 120 ms later")
  func election() {
    for seed in 1...200 {
      var run = Run("ABC", seed: seed)
      let elected = Duration.milliseconds(seed * 39)
      while run.server != nil, run.now < elected { run.fail(.unavailable) }
      #expect(run.server != nil && run.now - elected <= .milliseconds(120), "seed \(seed)")
      while run.server != nil { run.fail(.unavailable) }
      #expect(.seconds(8)...(.milliseconds(8120)) ~= run.now, "seed \(seed)")
    }
  }

  @Test("up to 75 clients find a new leader as early as they would without pushback", arguments: [1, 75])
  func smallCrowd(clients: Int) {
    var delays: [Duration] = []
    for trial in 0..<(1500 / clients) {
      let elected = Duration.microseconds(500_000 + trial * 331 * clients)
      let seeds = (trial * clients)..<((trial + 1) * clients)
      let paced = discoveries(of: elected, seeds: seeds, isPaced: true)
      #expect(paced == discoveries(of: elected, seeds: seeds, isPaced: false))
      delays += paced
    }
    delays.sort()
    #expect(delays[delays.count / 2] <= .milliseconds(60) && delays[delays.count - 1] <= .milliseconds(120))
  }

  @Test("a client in a large crowd finds a new leader at most 600 ms late")
  func largeCrowd() throws {
    let latest = try #require(discoveries(of: .seconds(1), seeds: 0..<600, isPaced: true).max())
    #expect(latest > .milliseconds(120) && latest <= .milliseconds(600))
  }

  /// Returns how long after the election each client, all starting together, first reaches a server that knows the leader.
  private func discoveries(of elected: Duration, seeds: Range<Int>, isPaced: Bool) -> [Duration] {
    var pacer = RetryPacer()
    var runs = seeds.map { Run("A", seed: $0) }
    for tick in 0...Int(elected / .milliseconds(5)) {
      let end = min(elected, .milliseconds(5 * (tick + 1)))
      for index in runs.indices where runs[index].now < end {
        runs[index].fail(.unavailable, pushback: isPaced ? pacer.delay(now: end) : nil)
      }
    }
    return runs.map { $0.now - elected }
  }

  @Test("pushback ends a round, except for a named leader, and the next round starts one server further")
  func pushback() {
    var run = Run("ABC")
    run.fail(.notLeader("C"), pushback: .milliseconds(500))
    run.fail(.unreachable)
    #expect(.milliseconds(400)...(.milliseconds(600)) ~= run.now)
    run.fail(.unavailable, pushback: .milliseconds(500))
    for _ in 0..<3 { run.fail(.unavailable) }
    #expect(run.path == "AC~B~CAB~C")

    run = Run("ABC", isPatient: false)
    for _ in 0..<3 { run.fail(.unavailable, pushback: .milliseconds(500)) }
    #expect(run.path == "ABC.")
  }

  @Test(
    "a server can neither hurry nor stall a client, which gives up after 20 s in a crowd",
    arguments: [Duration.zero, .seconds(86_400)])
  func pushbackLimits(delay: Duration) {
    var run = Run("A")
    while run.server != nil { run.fail(.unavailable, pushback: delay) }
    #expect(.seconds(20)...(.seconds(25)) ~= run.now && run.attempts.count <= 251)
  }

  @Test("whatever happens, a round tries every server once, none gets too many attempts, and all ends")
  func laws() {
    for seed in 0..<300 {
      var random = SplitMix64(seed: seed)
      let servers = String("ABCDE".prefix(.random(in: 1...5, using: &random)))
      var run = Run(servers, seed: seed)
      let kinds = [Failure.unreachable, .broken, .silent, .unavailable].shuffled(using: &random).prefix(2)
      let slowest = [0, 1, 3000].randomElement(using: &random) ?? 0
      while run.server != nil, run.attempts.count < 10_000 {
        let leader = "ABCDEXYZ".randomElement(using: &random) ?? "A"
        let failure = (kinds + [.notLeader(leader)]).randomElement(using: &random) ?? .broken
        run.fail(failure, after: .milliseconds(Int.random(in: 0...slowest, using: &random)))
      }
      #expect(run.server == nil, "seed \(seed): it goes on after \(run.now)")
      let odd = run.path.dropLast().split(separator: "~").first { round in
        Set(round).count != round.count || !Set(round).isSuperset(of: servers)
      }
      #expect(odd == nil, "seed \(seed): a round of \(servers)")
      // Never over 20 in a second.
      let isHurried = Dictionary(grouping: run.attempts, by: \.server).values.contains { attempts in
        zip(attempts, attempts.dropFirst(20)).contains { $1.time - $0.time < .seconds(1) }
      }
      #expect(!isHurried, "seed \(seed)")
    }
  }
}

/// An operation that keeps failing, on virtual time.
private struct Run {
  private var failover: Failover<Character>
  private var random: SplitMix64
  /// Where the next attempt goes; `nil` after the last.
  private(set) var server: Character?
  private(set) var now = Duration.zero
  private(set) var attempts: [(server: Character, time: Duration)]
  /// The servers in the order of attempts; `~` is a wait, and `.` the end.
  private(set) var path: String

  /// The first attempt goes to the first server.
  init(_ servers: String, isPatient: Bool = true, seed: Int = 1) {
    failover = Failover(Array(servers), isPatient: isPatient)
    random = SplitMix64(seed: seed)
    (server, path) = (servers.first, String(servers.prefix(1)))
    attempts = servers.prefix(1).map { ($0, .zero) }
  }

  /// - Parameter time: how long the attempt took.
  mutating func fail(
    _ failure: Failover<Character>.Failure, after time: Duration = .zero, progress: UInt64 = 0,
    pushback: Duration? = nil
  ) {
    guard let current = server else { return }
    now += time
    if let pushback { failover.pushedBack(by: pushback) }
    switch failover.failed(failure, at: current, progress: progress, now: now, using: &random) {
    case .giveUp:
      server = nil
      path += "."
    case .connect(let next, let wait):
      now += wait
      server = next
      path += (wait > .zero ? "~" : "") + String(next)
      attempts.append((next, now))
    }
  }
}
