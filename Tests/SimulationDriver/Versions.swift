import ArgumentParser
import Simulator

struct Versions: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract:
      "Runs groups with all faults, and with atomic pushes, reverts and readers of a versioned keyspace.")

  @OptionGroup var runs: WorkloadRuns

  func run() throws {
    try runs.tally { size, seed in
      var group = try VirtualGroup(replicas: size, pushesVersions: true, seed: seed)
      try group.run(for: .seconds(runs.seconds))
      return group.versionCounts
    }
  }
}
