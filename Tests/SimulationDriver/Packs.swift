import ArgumentParser
import Simulator

struct Packs: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract:
      "Runs groups that store pieces in packs, with tag moves, slow readers, collections and damaged packs. Then runs servers "
      + "whose packs vanish, fail and rot while members join.")

  @OptionGroup var runs: WorkloadRuns

  func run() throws {
    try runs.tally { size, seed in
      var group = try VirtualGroup(replicas: size, usesPacks: true, seed: seed)
      try group.run(for: .seconds(runs.seconds))
      return group.packCounts
    }
    try runs.tally { _, seed in
      var site = try DamagedSite(seed: seed)
      try site.run()
      return site.counts
    }
  }
}

struct PackedVersions: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Runs one state with old versions in packs, whose commits race collections and healings.")

  @OptionGroup var runs: WorkloadRuns

  func run() throws {
    try runs.tally { _, seed in
      var history = try PackedVersionHistory(seed: seed)
      try history.run()
      return history.counts
    }
  }
}
