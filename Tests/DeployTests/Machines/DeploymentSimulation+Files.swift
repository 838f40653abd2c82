import StreamDiffCore
import StreamDiffDeploy

/// The rule: what an application has written stays on the machine. Only logs are deleted for space.
extension DeploymentSimulation {
  struct ApplicationFiles {
    enum Kind: String, CaseIterable {
      case upload = "uploads/photo.jpg"
      case editedPage = "index.html"
      case log = "app.log.1"
      case database = "orders"
      case journal = "seed.db-wal"
      /// The version ships it, and its changes are still in its journal.
      case shippedDatabase = "seed.db"
      case cache = "cache/page"
      case carriedSettings = ".env"
      case shippedPage = "about.html"

      var isData: Bool { ![.cache, .carriedSettings, .shippedPage].contains(self) }
    }

    struct File {
      let kind: Kind
      let bytes: Int
      let time: Int
    }

    static let diskBytes = 3000

    var inTrees: [String: [File]] = [:]
    var setAside: [File] = []
    /// Whether the latest build of the round has found the disk full.
    var isSpaceWanted = false
    var hasTriedForSpace = false

    var deletableBytes: Int { setAside.filter { $0.kind == .log }.reduce(0) { $0 + $1.bytes } }
  }

  mutating func writeFile() {
    guard let tree = disk.current?.name else { return }
    for kind in ApplicationFiles.Kind.allCases where chance(30) {
      files.inTrees[tree, default: []].append(
        .init(kind: kind, bytes: .random(in: 1...300, using: &random), time: time))
    }
  }

  mutating func prune(keeping names: [String?]) throws {
    trees.prune(keeping: names)
    for tree in files.inTrees.keys.sorted() where !names.contains(tree) {
      for file in files.inTrees.removeValue(forKey: tree) ?? [] {
        var old = OldFile()
        old.isShipped = [.shippedPage, .shippedDatabase].contains(file.kind)
        old.isReproducible = file.kind == .cache
        old.hasOtherName = file.kind == .carriedSettings
        old.hasLeftoverJournal = file.kind == .shippedDatabase
        try require(old.isLeftover == file.kind.isData, "the pruning mistakes the \(file.kind)")
        guard old.isLeftover else { continue }
        seen.insert(.fileSetAside)
        files.setAside.append(file)
      }
    }
    if try trim(needing: 0) > 0 { seen.insert(.deletionForShare) }
  }

  mutating func freeSpace() throws -> Machine.Event {
    files.hasTriedForSpace = true
    let needed = Int.random(in: 1...400, using: &random)
    let freed = try trim(needing: needed)
    if freed >= needed {
      seen.insert(.deletionForSpace)
      // Another program may take the space first.
      trees.isFull = chance(20)
    }
    return freed > 0 ? .done : .nothingFreed
  }

  func judgeFullDisk() throws {
    guard files.isSpaceWanted, !files.hasTriedForSpace else { return }
    try require(machine.action == .freeSpace, "files that are set aside keep a release out")
  }

  /// - Returns: the bytes that it has freed.
  private mutating func trim(needing needed: Int) throws -> Int {
    let budget = SetAsideBudget(
      disk: .init(bytes: ApplicationFiles.diskBytes, inodes: 10_000), free: .init(bytes: 0, inodes: 10_000))
    let listed = files.setAside.map { file in
      var entry = ApplicationFile(Array(file.kind.rawValue.utf8), bytes: file.bytes, modified: file.time)
      entry.isExpendable = FileNaming.isLog(entry.path)
      return entry
    }
    let before = files.deletableBytes
    let chosen = budget.deletions(among: listed, missing: .init(bytes: needed, inodes: 0))
    let deleted = chosen.sorted(by: >).map { files.setAside.remove(at: $0) }
    try require(deleted.allSatisfy { $0.kind == .log }, "the application loses data")

    let freed = before - files.deletableBytes
    let required = max(before - ApplicationFiles.diskBytes / 10, before >= needed ? needed : 0)
    try require(freed >= required, "logs that are set aside fill the disk")
    for file in deleted { try require(freed - file.bytes < required, "a log is deleted without need") }
    return freed
  }
}
