import Foundation
import StreamDiffCore
import Testing
@testable import CoreSupport

/// `STREAMDIFF_SEED=N` runs one seed, `STREAMDIFF_SEEDS=N` so many.
@Suite("Raft, simulated groups")
struct RaftSimulationTests {
  static let seeds: Range<Int> = {
    let environment = ProcessInfo.processInfo.environment
    if let one = environment["STREAMDIFF_SEED"].flatMap({ Int($0) }) { return one..<one + 1 }
    return 0..<(environment["STREAMDIFF_SEEDS"].flatMap { Int($0) } ?? testSize(60, sample: 5))
  }()

  @Test("faults break no promise, and a healed group takes a write within ten seconds", arguments: [3, 5])
  func faults(replicas: Int) {
    var expected = [
      "truncation", "election", "leadership lost", "read", "heartbeat repeated", "copy needed",
      "transfer: leadershipLost", "transfer: targetBehind", "reset", "true refusal",
      "false refusal in one direction", "false refusal in both directions",
    ]
    // In five replicas the others elect a leader before the time limit of the transfer.
    if replicas == 3 { expected.append("transfer: targetSilent") }
    Self.check("\(replicas) replicas", expected) { try Self.run(replicas: replicas, seed: $0) }
  }

  /// Runs all seeds. Many have to show each of the events.
  private static func check(_ name: String, _ expected: [String], _ run: (Int) throws -> SimulatedGroup) {
    var counts: [String: Int] = [:]
    for seed in seeds {
      do {
        let group = try run(seed)
        counts.merge(group.promises.counts, uniquingKeysWith: +)
        counts["answer", default: 0] += group.clients.answers
      } catch {
        Issue.record("\(error); replay: STREAMDIFF_SEED=\(seed) tools/test RaftSimulationTests")
        return
      }
    }
    guard seeds.count >= 60 else { return }
    let summary = counts.sorted { $0.key < $1.key }.map { "\($0.key) \($0.value)" }.joined(separator: ", ")
    print("\(name), \(seeds.count) seeds: \(summary)")
    for event in expected { #expect((counts[event] ?? 0) > 0, "\(event) never happened") }
  }

  static func run(replicas: Int, spares: Int = 0, seed: Int, mistake: Mistake? = nil) throws -> SimulatedGroup
  {
    var group = try SimulatedGroup(replicas: replicas, spares: spares, seed: seed)
    group.mistake = mistake
    try group.runWithFaults(for: 20)
    try group.recover()
    return group
  }

  @Test("members come and go, whatever fails")
  func faultsAndChanges() {
    let expected = [
      "change", "change: joint", "change refused", "joint change ended", "member joined",
      "removed member replaced",
      "copy", "truncation",
    ]
    Self.check("changing members", expected) { try Self.runWithChanges(seed: $0) }
  }

  /// One to five voters begin, in a pool of seven replicas.
  static func runWithChanges(seed: Int, mistake: Mistake? = nil) throws -> SimulatedGroup {
    try run(replicas: 1 + seed % 5, spares: 6 - seed % 5, seed: seed, mistake: mistake)
  }

  @Test("a seed determines everything that happens")
  func replay() throws {
    let runs = try (0..<2).map { _ in try Self.run(replicas: 3, seed: 7) }
    #expect(runs[0].promises.committed == runs[1].promises.committed)
    #expect(runs[0].promises.counts == runs[1].promises.counts)
    #expect(runs[0].random == runs[1].random)
  }
}
