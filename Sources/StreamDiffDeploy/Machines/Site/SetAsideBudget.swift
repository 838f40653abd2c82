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

/// Chooses which of the application's files a machine deletes for space.
package struct SetAsideBudget: Sendable {
  /// The share of the disk that expendable files may take.
  package static let percent: Int = 10

  private let disk: DiskAmount
  private let free: DiskAmount

  package init(disk: DiskAmount, free: DiskAmount) {
    self.disk = disk
    self.free = free
  }

  /// Whether less than half of the disk is free. Only then can `isLow` hold.
  package var isHalfFull: Bool { !free.covers(disk - free) }

  /// Whether files that take this much will soon leave no room if they keep growing.
  package func isLow(beside kept: DiskAmount) -> Bool {
    let lacksBytes = 2 * free.bytes < disk.bytes && 4 * kept.bytes > free.bytes
    let lacksInodes = 2 * free.inodes < disk.inodes && 4 * kept.inodes > free.inodes
    return lacksBytes || lacksInodes
  }

  /// What the disk lacks after a build has found it full.
  /// - Parameter needed: an estimate, which leaves out quotas and the space for downloads.
  package func missing(for needed: DiskAmount) -> DiskAmount {
    free.covers(needed) ? DiskAmount(bytes: needed.bytes, inodes: 0) : needed - free
  }

  /// It deletes nothing for a version that would still not fit.
  /// - Returns: the indexes of the files to delete: expendable ones first, and the oldest first.
  package func deletions(
    among files: [ApplicationFile], missing: DiskAmount = .zero, _ lifts: HoldLifts = HoldLifts()
  ) -> [Int] {
    func space(of indices: [Int]) -> DiskAmount { indices.reduce(.zero) { $0 + files[$1].space } }
    let byAge = files.indices.sorted { files[$0].modified < files[$1].modified }
    let expendable = byAge.filter { files[$0].isDeletableUnasked }
    let lifted = byAge.filter { !files[$0].isDeletableUnasked && lifts.allowsDeletion(of: files[$0]) }
    let allowed = DiskAmount(bytes: disk.bytes / 100 * Self.percent, inodes: disk.inodes / 100 * Self.percent)
    var goal = space(of: expendable) - allowed
    if space(of: expendable + lifted).covers(missing) {
      goal = DiskAmount(bytes: max(goal.bytes, missing.bytes), inodes: max(goal.inodes, missing.inodes))
    }
    let chosen = [expendable, lifted].flatMap { Self.take(from: $0, of: files, towards: &goal) }
    // A database without its journal, or the reverse, would look usable and be wrong.
    let databases = Set(chosen.compactMap { files[$0].database })
    let companions = lifted.filter { files[$0].database.map(databases.contains) == true }
    return chosen.filter { files[$0].database == nil } + companions
  }

  private static func take(
    from candidates: [Int], of files: [ApplicationFile], towards goal: inout DiskAmount
  ) -> [Int] {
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
