import ArgumentParser
import Simulator

struct Expiry: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract:
      "Runs groups with all faults, one wrong clock, locks, and keys that are refreshed and expire.")

  @OptionGroup var runs: WorkloadRuns

  func run() throws {
    try runs.tally { size, seed in
      var group = try VirtualGroup(replicas: size, expiresKeys: true, seed: seed)
      try group.run(for: .seconds(runs.seconds))
      return group.expiryCounts
    }
  }
}
