import ArgumentParser
import Simulator

/// The runs of groups with a further workload.
struct WorkloadRuns: ParsableArguments {
  @Option(help: "The first seed.") var first: UInt64 = 0
  @Option(help: "The number of seeds.") var seeds: UInt64 = 200
  @Option(help: "Virtual seconds of each run.") var seconds = 60

  /// In so many seeds, everything happens that is counted.
  private static let enough = 200

  /// Runs a group for each seed, and prints how often each event happened.
  func tally<Event: CaseIterable & Hashable & RawRepresentable<String>>(
    _ run: (_ replicas: Int, Seed) throws -> [Event: Int]
  ) throws {
    var counts: [Event: Int] = [:]
    for number in first..<first + seeds {
      let size = number % 4 == 3 ? 5 : 3
      do {
        counts.merge(try run(size, Seed(number)), uniquingKeysWith: +)
      } catch {
        print("seed \(number), \(size) replicas: \(error)")
        throw ExitCode(3)
      }
    }
    for event in Event.allCases { print("\(counts[event] ?? 0) × \(event.rawValue)") }
    let missing = Event.allCases.filter { counts[$0] == nil }
    if seeds >= Self.enough, !missing.isEmpty {
      print("never happened: " + missing.map(\.rawValue).joined(separator: ", "))
      throw ExitCode(3)
    }
  }
}
