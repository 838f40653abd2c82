import StreamDiffCore
import StreamDiffDeploy

/// The rule: what an application has written stays on the machine. Only a `delete` line removes it.
extension DeploymentSimulation {
  struct ApplicationFiles {
    enum Kind: String, CaseIterable {
      case upload = "uploads/photo.jpg"
      case editedPage = "index.html"
      case carriedUpload = "photo.jpg"
      case database = "orders"
      case journal = "seed.db-wal"
      /// The version ships it, and its changes are still in its journal.
      case shippedDatabase = "seed.db"
      case cache = "cache/page"
      case carriedSettings = ".env"
      case shippedPage = "about.html"

      var isData: Bool { ![.cache, .carriedSettings, .carriedUpload, .shippedPage].contains(self) }
    }

    var inTrees: [String: [Kind]] = [:]
    var setAside: [Kind] = []
    /// Whether the latest build of the round has found the disk full.
    var isSpaceWanted = false
    var hasTriedForSpace = false
  }

  mutating func writeFile() {
    guard let tree = disk.current?.name else { return }
    for kind in ApplicationFiles.Kind.allCases where chance(30) {
      files.inTrees[tree, default: []].append(kind)
    }
  }

  mutating func prune(keeping names: [String?]) throws {
    trees.prune(keeping: names)
    for tree in files.inTrees.keys.sorted() where !names.contains(tree) {
      for kind in files.inTrees.removeValue(forKey: tree) ?? [] {
        var old = OldFile()
        old.isShipped = [.shippedPage, .shippedDatabase].contains(kind)
        old.isReproducible = kind == .cache
        old.hasOtherName = kind == .carriedSettings
        old.isSuperseded = kind == .carriedUpload
        old.hasLeftoverJournal = kind == .shippedDatabase
        try require(old.isLeftover == kind.isData, "the pruning mistakes the \(kind)")
        guard old.isLeftover else { continue }
        seen.insert(.fileSetAside)
        files.setAside.append(kind)
      }
    }
  }

  /// Half of the versions have a line that deletes what is set aside.
  mutating func freeSpace() -> Machine.Event {
    files.hasTriedForSpace = true
    guard !files.setAside.isEmpty, chance(50) else { return .nothingFreed }
    files.setAside = []
    seen.insert(.deletionForSpace)
    // Another program may take the space first.
    trees.isFull = chance(20)
    return .done
  }

  func judgeFullDisk() throws {
    guard files.isSpaceWanted, !files.hasTriedForSpace else { return }
    try require(machine.action == .freeSpace, "files that are set aside keep a release out")
  }
}
