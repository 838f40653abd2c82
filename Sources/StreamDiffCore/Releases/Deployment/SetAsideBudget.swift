/// Bytes and inodes of a file system. A disk is full when it lacks either.
package struct DiskAmount: Hashable, Sendable {
  package var bytes: Int
  package var inodes: Int

  package init(bytes: Int, inodes: Int) {
    self.bytes = bytes
    self.inodes = inodes
  }

  package static let zero: DiskAmount = DiskAmount(bytes: 0, inodes: 0)

  package static func + (left: Self, right: Self) -> Self {
    Self(bytes: left.bytes + right.bytes, inodes: left.inodes + right.inodes)
  }

  static func - (left: Self, right: Self) -> Self {
    Self(bytes: left.bytes - right.bytes, inodes: left.inodes - right.inodes)
  }

  package func covers(_ other: Self) -> Bool { bytes >= other.bytes && inodes >= other.inodes }
}

/// Chooses which of the leftovers that `deploy` has set aside it must delete.
package struct SetAsideBudget: Sendable {
  package struct File: Hashable, Sendable {
    /// Within its tree.
    package let path: [UInt8]
    package let space: DiskAmount
    /// Seconds since 1970.
    package let modified: Int
    /// Whether its content is that of a SQLite database.
    package var isDatabase: Bool = false
    /// Whether it comes from the newest tree that has left any file, so that its owner may only just have been warned.
    package var isRecent: Bool = false

    package init(_ path: [UInt8], bytes: Int, modified: Int) {
      self.path = path
      space = DiskAmount(bytes: bytes, inodes: 1)
      self.modified = modified
    }

    fileprivate var isProtected: Bool { isDatabase || FileNaming.database(ofJournal: path) != nil }
  }

  /// The share of the disk that the files may take. Databases do not count, so a large one cannot push all uploads out.
  package static let percent: Int = 10

  private let allowed: DiskAmount
  /// What a waiting deployment lacks.
  private let missing: DiskAmount
  /// Whether half of the disk is free, and no deployment needs more.
  private let sparesRecentData: Bool

  /// - Parameter needed: by a deployment that has found the disk full.
  package init(disk: DiskAmount, free: DiskAmount, needed: DiskAmount = .zero) {
    allowed = DiskAmount(bytes: disk.bytes / 100 * Self.percent, inodes: disk.inodes / 100 * Self.percent)
    missing = needed - free
    sparesRecentData = free.covers(disk - free) && free.covers(needed)
  }

  /// - Returns: the indexes of the files to delete: logs first, and the oldest first.
  package func deletions(among files: [File]) -> [Int] {
    var deletable = files.indices.filter { !files[$0].isProtected }
    if sparesRecentData { deletable.removeAll { files[$0].isRecent && !FileNaming.isLog(files[$0].path) } }
    let total = deletable.reduce(DiskAmount.zero) { $0 + files[$1].space }
    var goal = total - allowed
    if total.covers(missing) {
      goal = DiskAmount(bytes: max(goal.bytes, missing.bytes), inodes: max(goal.inodes, missing.inodes))
    }
    guard !DiskAmount.zero.covers(goal) else { return [] }
    let byAge = deletable.sorted { files[$0].modified < files[$1].modified }
    let logs = byAge.filter { FileNaming.isLog(files[$0].path) }
    let others = byAge.filter { !FileNaming.isLog(files[$0].path) }
    return [logs, others].flatMap { Self.take(from: $0, of: files, towards: &goal) }
  }

  private static func take(from candidates: [Int], of files: [File], towards goal: inout DiskAmount) -> [Int]
  {
    var taken: [Int] = []
    for index in candidates where !DiskAmount.zero.covers(goal) {
      taken.append(index)
      goal = goal - files[index].space
    }
    // The last one may be so large that older ones can stay.
    var required: [Int] = []
    for index in taken.reversed() {
      if DiskAmount.zero.covers(goal + files[index].space) {
        goal = goal + files[index].space
      } else {
        required.append(index)
      }
    }
    return required.reversed()
  }
}
