import ArgumentParser
import Simulator

struct Versions: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract:
      "Runs groups with all faults, and with atomic pushes, reverts and readers of a versioned keyspace.")

  @Option(help: "The first seed.") var first: UInt64 = 0
  @Option(help: "The number of seeds.") var seeds: UInt64 = 200
  @Option(help: "Virtual seconds of each run.") var seconds = 60

  /// In so many seeds, everything happens that is counted.
  private static let enough = 200

  func run() throws {
    var counts: [VersionEvent: Int] = [:]
    for number in first..<first + seeds {
      let size = number % 4 == 3 ? 5 : 3
      do {
        var group = try VirtualGroup(replicas: size, pushesVersions: true, seed: Seed(number))
        try group.run(for: .seconds(seconds))
        counts.merge(group.versionCounts, uniquingKeysWith: +)
      } catch {
        print("seed \(number), \(size) replicas: \(error)")
        throw ExitCode(3)
      }
    }
    for event in VersionEvent.allCases { print("\(counts[event] ?? 0) × \(event.rawValue)") }
    let missing = VersionEvent.allCases.filter { counts[$0] == nil }
    if seeds >= Self.enough, !missing.isEmpty {
      print("never happened: " + missing.map(\.rawValue).joined(separator: ", "))
      throw ExitCode(3)
    }
  }
}
