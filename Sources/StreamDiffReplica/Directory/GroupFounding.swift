package import StreamDiffCore
package import StreamDiffStorage

/// A group's list of members as its replicas keep it: the first entry of each log, and from there on in the
/// state.
package enum GroupFounding {
  /// The entry with which every log of the group begins. It counts as committed: who has another one is no
  /// member.
  private static func firstEntry(_ members: GroupMembers) -> LogEntry {
    LogEntry(index: LogIndex(1), term: Term(1), payload: Command.members(members).encode())
  }

  /// Writes the members into a new directory, durably, before a replica opens it. If a crash interrupts this,
  /// the directory is still new, or has them; a repetition has no effect.
  package static func write(
    _ members: GroupMembers, to directory: DataDirectory, _ fileSystem: any FileSystem,
    segmentBytes: Int = WriteAheadLog.defaultSegmentBytes
  ) throws(StorageError) {
    // First, because only the directory of a member may have this entry.
    try directory.prepareForGroup(fileSystem)
    let log = try WriteAheadLog(
      opening: directory.logPath, fileSystem: fileSystem, segmentBytes: segmentBytes, preparesSpares: false)
    defer { log.close() }
    guard isNew(log) else {
      let known = try Self.members(in: log)
      precondition(
        known == members, "a group is written into a log that has \(log.lastIndex.rawValue) entries")
      return
    }
    // A group of one that was stopped before its first entry may have voted for itself, in any term.
    let term = max(Term(1), log.hardState.term)
    try log.save(HardState(term: term, vote: .none, commit: LogIndex(1)))
    try log.append([firstEntry(members)])
    try log.sync()
  }

  /// Whether nothing was ever logged, so that the directory may still become a member of a group.
  package static func isNew(_ log: WriteAheadLog) -> Bool { log.lastIndex == .zero }

  /// The members of a directory that was served before, as far as they are committed.
  /// - Parameter noted: as the directory notes them. One that joined later may know more than its state.
  /// - Returns: `nil` for a group of one that was never formed.
  package static func members(
    of state: StateStore, _ log: WriteAheadLog, noted: GroupMembers? = nil
  ) throws(StorageError) -> GroupMembers? {
    let known = if let members = state.members { members } else { try members(in: log) as GroupMembers? }
    guard let noted, noted.version > known?.version ?? 0 else { return known ?? noted }
    return noted
  }

  /// All lists that may be in force.
  /// - Parameters:
  ///   - members: the newest that is known to be committed; `nil` in a group of one that was never formed.
  ///   - applied: the last entry in the state. Later ones may change the members again.
  static func history(
    of id: NodeID, _ members: GroupMembers?, after applied: LogIndex, in log: WriteAheadLog
  ) throws(StorageError) -> MemberHistory {
    guard let members else { return MemberHistory(Members(voters: [id])) }
    return try history(after: members, from: max(applied + 1, log.firstIndex), in: log)
  }

  static func history(
    after members: GroupMembers, from first: LogIndex, in log: WriteAheadLog
  ) throws(StorageError) -> MemberHistory {
    var history = MemberHistory(members)
    var next = first
    while next <= log.lastIndex {
      let entries = try log.entries(next..<log.lastIndex + 1, maximumBytes: 4 << 20, readsPacks: false)
      for entry in entries { history.append(entry.payload, at: entry.index) }
      guard let last = entries.last else { break }
      next = last.index + 1
    }
    return history
  }

  /// Who the replica of a directory is.
  /// - Returns: its number, and its group if it was ever formed.
  /// - Throws: `.foreign` if the configuration does not agree with the directory.
  static func identity(
    of directory: DataDirectory, _ state: StateStore, _ log: WriteAheadLog,
    _ configuration: ReplicaConfiguration
  ) throws(StorageError) -> (NodeID, GroupMembers?) {
    let alone = (configuration.nodeID ?? NodeID(1), GroupMembers?.none)
    guard try directory.isGroups(configuration.fileSystem) else { return alone }
    let noted = try directory.notedMembers(configuration.fileSystem)
    if isNew(log), noted == nil { return alone }
    guard let members = try members(of: state, log, noted: noted) else {
      throw StorageError(
        .damaged, path: directory.path, "neither the state nor the log names the members of the group")
    }
    // A group's directory has its id: none is drawn.
    let id = try directory.id(configuration.fileSystem) { DirectoryID(high: 0, low: 0) }
    do throws(GroupStart.Refusal) {
      let start = try GroupStart(
        node: configuration.nodeID, peers: configuration.peers, directory: id, isNew: false, members: members)
      if noted != members { try? DataDirectory.note(members, in: directory.path, configuration.fileSystem) }
      return (start.node, members)
    } catch {
      throw StorageError(.foreign, path: directory.path, error.description)
    }
  }

  /// Whether nothing was ever logged in a directory and no group has taken it in, so that it may still become a member of one.
  package static func isNew(
    _ directory: DataDirectory, _ fileSystem: any FileSystem
  ) throws(StorageError) -> Bool {
    if try directory.isGroups(fileSystem), try directory.notedMembers(fileSystem) != nil { return false }
    // The state's directory is made when a replica opens for the first time.
    guard try fileSystem.names(in: directory.statePath(0)).isEmpty else { return false }
    guard try fileSystem.names(in: directory.logPath).contains(where: { $0.hasPrefix("log-") }) else {
      return true
    }
    let log = try WriteAheadLog(opening: directory.logPath, fileSystem: fileSystem, preparesSpares: false)
    defer { log.close() }
    return isNew(log)
  }

  private static func members(in log: WriteAheadLog) throws(StorageError) -> GroupMembers? {
    let first = LogIndex(1)
    guard log.firstIndex <= first, log.lastIndex >= first else { return nil }
    guard let entry = try log.entries(first..<first + 1, maximumBytes: 0).first,
      case .members(let members)? = try? Command(decoding: entry.payload)
    else { return nil }
    return members
  }
}
