package import StreamDiffCore
package import StreamDiffStorage

/// The way out for who has lost the majority of a group for good: one survivor becomes a group of its own, with another id, so that the
/// former members and it refuse each other. `ForcePlan` decides whether it also fences them.
package enum LostGroup {
  /// Makes the replica of a stopped directory a group of one. It keeps its whole log, and all of that counts as committed: which part
  /// was is unknown without the others.
  /// - Parameters:
  ///   - group: the group that is given up.
  ///   - address: where others find the replica from now on; `nil` keeps the stored address.
  ///   - plan: gives the new group its place among the successors. If it names a successor, the replica gives that one up too.
  ///   - draw: draws the new id.
  /// - Returns: the new group; `nil`, and nothing has changed, if the replica has left `group` before.
  /// - Throws: `.foreign` for a directory that was never in `group`, and for a replica that cannot go on alone.
  package static func leave(
    _ group: GroupID, _ directory: DataDirectory, _ configuration: ReplicaConfiguration,
    address: String? = nil, plan: ForcePlan? = nil,
    drawing draw: () -> GroupID
  ) throws(StorageError) -> GroupMembers? {
    let (fileSystem, segmentBytes) = (configuration.fileSystem, configuration.limits.segmentBytes)
    let hasLeft = try directory.leftGroups(fileSystem).contains(group)
    func stranger(to owner: String) -> StorageError {
      StorageError(
        .foreign, path: directory.path,
        "this directory belongs to \(owner), not to \(group): correct --force-new-group, or --data-dir")
    }
    guard try directory.isGroups(fileSystem), let noted = try directory.notedMembers(fileSystem) else {
      throw stranger(to: "no group")
    }
    let log = try WriteAheadLog(
      opening: directory.logPath, fileSystem: fileSystem, segmentBytes: segmentBytes, preparesSpares: false)
    defer { log.close() }
    let known = try GroupFounding.history(after: noted, from: log.firstIndex, in: log)
    guard let current = known.group, current.group == group else {
      // A crash came before the note.
      if let current = known.group, current.group != noted.group {
        try DataDirectory.note(current, in: directory.path, fileSystem)
      }
      guard hasLeft else { throw stranger(to: "group \(known.group?.group ?? noted.group)") }
      return nil
    }
    let id = try directory.id(fileSystem) { DirectoryID(high: 0, low: 0) }
    guard var member = current[id] ?? noted[id] else {
      throw StorageError(
        .foreign, path: directory.path, "directory \(id) is no member of group \(group) any more")
    }
    guard log.lastIndex > .zero else {
      throw StorageError(
        .foreign, path: directory.path, "this member has nothing of the group yet: choose another survivor")
    }
    try checkSurvivor(log, directory, configuration)
    let membership = FormerMembership(group: group, address: member.address)
    member.role = .voter
    member.address = address ?? member.address
    guard GroupMember.isAddress(member.address) else {
      throw StorageError(
        .foreign, path: directory.path,
        "--advertise takes HOST:PORT of at most \(GroupMember.addressBytes) bytes")
    }
    // First, so that a repetition after a crash is recognized.
    try directory.noteLeft(membership, fileSystem)
    let next = GroupMembers(group: draw(), version: current.version + 1, members: [member])
    if let plan {
      if plan.named != group {
        try directory.noteLeft(FormerMembership(group: plan.named, address: membership.address), fileSystem)
      }
      var random = SplitMix64(seed: next.group.low)
      let succession = plan.succession(
        forming: next, after: EntryID(log.lastIndex, term: log.lastTerm),
        start: (log.lastIndex + 1).afterGap(using: &random))
      try DataDirectory.save(succession, in: directory.path, fileSystem)
    }
    let last = EntryID(log.lastIndex + 1, term: max(log.hardState.term, log.lastTerm).next)
    try log.save(HardState(term: last.term, vote: member.node, commit: last.index))
    try log.append([LogEntry(index: last.index, term: last.term, payload: Command.members(next).encode())])
    try log.sync()
    try DataDirectory.note(next, in: directory.path, fileSystem)
    return next
  }

  /// The end of the log of a stopped directory.
  package static func lastEntry(in directory: DataDirectory, _ fileSystem: any FileSystem, segmentBytes: Int)
    throws(StorageError) -> EntryID
  {
    let log = try WriteAheadLog(
      opening: directory.logPath, fileSystem: fileSystem, segmentBytes: segmentBytes, preparesSpares: false)
    defer { withExtendedLifetime(directory) { log.close() } }
    return EntryID(log.lastIndex, term: log.lastTerm)
  }

  /// A state that has only lost some bytes can go on alone. It has to open, and its log to replay, before anything changes.
  private static func checkSurvivor(
    _ log: WriteAheadLog, _ directory: DataDirectory, _ configuration: ReplicaConfiguration
  ) throws(StorageError) {
    let obstacle: String? =
      switch try WithdrawalReview(log: log, directory: directory, configuration: configuration).cause() {
      case nil, .unreadable: nil
      case .diverged: "its own differs from what the group has agreed on"
      case .leftBehind: "it was left behind"
      case .unknown: "its own is incomplete or cannot be confirmed"
      }
    if let obstacle {
      throw StorageError(
        .foreign, path: directory.path,
        "this member needs a copy of the group's state, because \(obstacle): choose another survivor")
    }
    let store = try ReplicaRecovery.openState(beside: log, directory, configuration)
    defer { try? store.close() }
    try log.checkPacks(after: store.recoveredIndex)
  }
}

/// The address that a replica had in a group that it has given up.
package struct FormerMembership: Sendable {
  package let group: GroupID
  package let address: String

  var line: String { "\(group) \(address)" }
}

extension FormerMembership {
  init?(line: String) {
    let words = line.split(separator: " ")
    guard words.count == 2, let group = GroupID(words[0]) else { return nil }
    self.init(group: group, address: String(words[1]))
  }
}
