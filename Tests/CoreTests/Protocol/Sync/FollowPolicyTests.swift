import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite struct FollowPolicyTests {
  /// What each follower does when a failure repeats once a second. `exit`: at once. `minute`: exits after a minute. A number: exits
  /// at that attempt. `retry` and `wait` never exit, and `skip` waits for a change without a limit. With `*`, the same holds
  /// before the first round has worked; without it, the follower then exits.
  private static let table = """
                      push    databasePush  pull     repositoryPull  backup  mirror
    outage            retry   retry         retry    wait            retry   retry
    mismatch          retry   retry         retry    wait            retry   5
    damage            exit    exit          exit     wait            2       exit
    source            wait    exit          exit     exit            retry   exit
    busy              wait    exit          exit     exit            retry   exit
    missing           exit    exit          exit     wait            retry   exit
    diskFull          exit    exit          wait     wait            retry   exit
    unfinishedPush    exit    exit          skip*    skip*           exit    exit
    unknownPushState  exit    exit          wait     exit            exit    exit
    switchHeld        exit    exit          wait*    wait*           exit    exit
    versionRejected   exit    exit          skip*    skip*           exit    exit
    destinationLocked exit    exit          minute*  minute*         exit    exit
    deletionGuard     minute  exit          exit     exit            exit    exit
    massDeletion      exit    exit          exit     exit            exit    exit
    storageDenied     minute  minute        exit     wait            minute  exit
    storageUnsupported exit   exit          exit     wait            exit    exit
    storageFailed     exit    exit          exit     wait            retry   exit
    refusal           exit    exit          exit     exit            exit    exit
    other             exit    exit          exit     exit            retry   exit
    """

  private struct Run {
    var policy: FollowPolicy
    private var random = SplitMix64(seed: 1)

    init(_ follower: FollowPolicy.Follower, hasStarted: Bool = true, pauses: Backoff = .resume) {
      policy = FollowPolicy(follower, pauses: pauses)
      if hasStarted { succeed() }
    }

    @discardableResult
    mutating func succeed(isComplete: Bool = true) -> FollowPolicy.Action {
      policy.succeeded(isComplete: isComplete, using: &random)
    }

    mutating func fail(_ cause: FailureCause, at second: Int) -> FollowPolicy.Action {
      policy.failed(cause, now: .seconds(second), using: &random)
    }

    /// The word of `table` for ten minutes of this failure.
    mutating func behavior(at cause: FailureCause) -> String {
      let actions = (0..<600).map { fail(cause, at: $0) }
      if let exit = actions.firstIndex(of: .exit) {
        return exit == 0 ? "exit" : exit == 60 ? "minute" : "\(exit + 1)"
      }
      let words = actions.map { action in
        switch action {
        case .wait(_, let limit?): limit <= .seconds(72) ? "wait" : "late"
        case .wait: "skip"
        default: "retry"
        }
      }
      return Set(words).sorted().joined(separator: "+")
    }
  }

  @Test("each follower treats each class of failure as the table says", arguments: FailureCause.allCases)
  func everyFollower(cause: FailureCause) throws {
    let rows = Self.table.split(separator: "\n").map { $0.split(separator: " ").map(String.init) }
    #expect(rows[0] == FollowPolicy.Follower.allCases.map { "\($0)" })
    let row = try #require(rows.first { $0[0] == "\(cause)" })
    let found = FollowPolicy.Follower.allCases.map { follower in
      var (started, fresh) = (Run(follower), Run(follower, hasStarted: false))
      let (later, first) = (started.behavior(at: cause), fresh.behavior(at: cause))
      return first == "exit" ? later : first == later ? "\(later)*" : "\(first), then \(later)"
    }
    #expect(found == Array(row.dropFirst()))
  }

  @Test(
    "no failure ends an unattended pull, even in its first round", arguments: FailureCause.allCases,
    [false, true])
  func unattended(cause: FailureCause, hasStarted: Bool) {
    for follower in [FollowPolicy.Follower.pull, .repositoryPull] {
      var run = Run(follower, hasStarted: hasStarted)
      run.policy.isUnattended = true
      let isPrompt = follower == .pull && hasStarted && cause == .outage
      let expected =
        [.unfinishedPush, .versionRejected].contains(cause) ? "skip" : isPrompt ? "retry" : "wait"
      #expect(run.behavior(at: cause) == expected)
    }
  }

  @Test("the minute begins again after a round that worked, and after another failure")
  func timeoutRestarts() {
    var run = Run(.pull)
    _ = run.fail(.destinationLocked, at: 0)
    run.succeed()
    let afterSuccess = [59, 118].map { run.fail(.destinationLocked, at: $0) }
    _ = run.fail(.outage, at: 119)
    let afterOutage = [600, 659, 660].map { run.fail(.destinationLocked, at: $0) }
    #expect((afterSuccess + afterOutage).map { $0 == .exit } == [false, false, false, false, true])
  }

  @Test("a long pause does not put off the end of the minute")
  func lastAttempt() {
    var run = Run(.backup, pauses: Backoff(from: .seconds(40), to: .seconds(40)))
    let actions = [0, 50].map { run.fail(.storageDenied, at: $0) }
    #expect(actions[1] == .retry(after: .seconds(10)))
  }

  @Test("after the deletion guard has refused, a push always pauses for 5 s, even at the end of the minute")
  func quietTime() {
    var run = Run(.push)
    let actions = [0, 5, 59, 64].map { run.fail(.deletionGuard, at: $0) }
    #expect(actions == Array(repeating: .retry(after: .seconds(5)), count: 3) + [.exit])
  }

  @Test("an expected failure is outlasted before the first round, and no other")
  func expectedCause() {
    var run = Run(.repositoryPull, hasStarted: false)
    run.policy.expected.insert(.missing)
    let found = [FailureCause.missing, .outage].map { run.behavior(at: $0) }
    #expect(found == ["wait", "exit"])
  }

  @Test("an incomplete round is repeated ever later, until one is complete")
  func incompleteRounds() {
    var run = Run(.pull)
    let limits = [false, false, false, true, false].map { isComplete -> Double? in
      guard case .wait(_, let limit?) = run.succeed(isComplete: isComplete) else { return nil }
      return limit.seconds
    }
    for (limit, step) in zip(limits, [1.0, 2, 4, nil, 1]) {
      #expect(step.map { Backoff.jitter.contains((limit ?? 0) / $0) } ?? (limit == nil))
    }
  }
}
