import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite struct QueuedEncodingTests {
  private struct Job {
    var bytes: Int
    var keyspace: UInt32 = 1
    var arrival: Int = 0
    var isPresent: Bool = true
    var isPartial: Bool = false
    var isAwaited: Bool = true
    var isMeasured: Bool = true
    var secondsRun: Int = 0

    var lane: EncodingLane { queued.lane }

    var queued: QueuedEncoding {
      let putBytes: Int? = isMeasured ? bytes : nil
      return QueuedEncoding(
        lane: EncodingLane(keyspace: keyspace, isPartial: isPartial, putBytes: putBytes),
        arrival: .seconds(arrival), putBytes: putBytes,
        target: QueuedEncoding.Target(isOnChannel: isPresent, isNewest: false), isAwaited: isAwaited)
    }
  }

  private let hotfix = 1000
  private let update = 6_000_000
  private let build = 40_000_000

  private func starting(_ waiting: [Job], beside running: [Job] = []) -> [Int] {
    QueuedEncoding.starting(among: waiting.map(\.queued), beside: running.map(\.lane))
  }

  @Test("shorter encodings run beside a long one") func passing() {
    let waiting = [Job(bytes: build), Job(bytes: update), Job(bytes: hotfix)]
    #expect(starting(waiting, beside: [Job(bytes: build)]) == [2, 1])
  }

  @Test("the long encodings of many keyspaces leave threads to shorter ones") func reserves() {
    let builds = (1...9).map { Job(bytes: build, keyspace: $0) }
    let updates = (1...2).map { Job(bytes: update, keyspace: $0, arrival: 100) }
    #expect(starting(builds + updates + [Job(bytes: hotfix, arrival: 200)]) == [0, 1, 2, 3, 4, 5, 9, 11])
  }

  @Test("a present version and a smaller patch go first, but only for a while") func order() {
    for passed in [
      Job(bytes: build, isPresent: false), Job(bytes: 1 << 40), Job(bytes: build, isAwaited: false),
    ] {
      #expect(starting([passed, Job(bytes: 2 * build, arrival: 30)]) == [1])
      #expect(starting([passed, Job(bytes: build, arrival: 241)]) == [0])
    }
  }

  @Test("an encoding that has learned its size does not jump the queue") func admission() {
    let (job, other) = (Job(bytes: build, arrival: 1).queued, Job(bytes: build).queued)
    #expect(!job.mayContinue(before: [], beside: [other.lane]))
    #expect(!job.mayContinue(before: [other], beside: []))
    #expect(Job(bytes: hotfix, isAwaited: false).queued.mayContinue(before: [other], beside: [other.lane]))
  }

  @Test("an encoding is dropped once nobody waits for it or is about to") func dropping() {
    func kept(onChannel: Bool = false, newest: Bool = false, receiver: Bool = false) -> [QueuedEncoding
      .Purpose]
    {
      let target = QueuedEncoding.Target(isOnChannel: onChannel, isNewest: newest)
      return QueuedEncoding.Purpose.allCases.filter {
        QueuedEncoding.isNeeded(for: $0, target: target, hasReceiver: receiver)
      }
    }
    #expect(kept() == [.history])
    #expect(kept(onChannel: true) == [.channel, .history])
    #expect(kept(newest: true) == [.newestVersion, .history])
    #expect(kept(receiver: true) == QueuedEncoding.Purpose.allCases)
  }

  @Test(
    "under constant overload every encoding ends, within the limits on threads",
    arguments: 0..<testSize(30, sample: 3))
  func overload(seed: Int) {
    var random = SplitMix64(seed: UInt64(seed))
    let keyspaces: UInt32 = [1, 3, 30][seed % 3]
    let sizes = [hotfix, update, build, 2 * build]
    var waiting: [Job] = []
    var running: [Job] = []
    var oldest = 0
    for now in 0..<1000 {
      while waiting.count < EncodingLane.maximumWaiting {
        var job = Job(bytes: sizes[Int.random(in: 0..<4, using: &random)], arrival: now, isMeasured: false)
        job.keyspace = .random(in: 1...keyspaces, using: &random)
        job.isPresent = Int.random(in: 0..<50, using: &random) > 0
        job.isPartial = Int.random(in: 0..<5, using: &random) == 0
        waiting.append(job)
      }
      while let index = starting(waiting, beside: running).first { running.append(waiting.remove(at: index)) }
      let partial = running.count(where: \.isPartial)
      #expect(partial <= 4 && running.count - partial <= 8)
      #expect(Set(running.map(\.lane)).count == running.count)
      // A comparison takes a second, and an encoding a second for each 10 MB.
      for index in running.indices { running[index].secondsRun += 1 }
      running.removeAll { $0.isMeasured && $0.secondsRun * 10_000_000 >= $0.bytes }
      while let index = running.firstIndex(where: { !$0.isMeasured }) {
        var job = running.remove(at: index)
        job.isMeasured = true
        if job.queued.mayContinue(before: waiting.map(\.queued), beside: running.map(\.lane)) {
          running.append(job)
        } else {
          waiting.append(job)
        }
      }
      for job in waiting { oldest = max(oldest, now - job.arrival) }
    }
    // The longest handicap, and then a queue of the longest encodings.
    #expect(oldest <= 240 + 28 * 8)
    #expect(oldest > 60, "no encoding was passed for long")
  }
}
