/// Where a channel stands at one moment, and how it got there.
package struct ChannelPosition: Sendable {
  package private(set) var channel: VersionTag
  /// `nil` if the channel does not exist.
  package private(set) var current: VersionLog.Version?
  /// The keyspace's retained versions, the newest first.
  package let versions: [VersionLog.Version]
  /// The channel's latest moves, the newest first.
  package private(set) var moves: [VersionLog.Move]
  package let index: LogIndex
  package private(set) var rollout: BatchRollout?
  /// That of the whole keyspace.
  package let ledger: ReleaseLedger
  /// `true` spares a release the search for a deploy file.
  package let lacksDeployFiles: Bool
  /// Whether the keyspace has versions of keys, and not of files.
  package let holdsKeys: Bool

  /// - Parameter log: the history with the moves of `channel`; `nil` if the keyspace has none.
  package init(of channel: VersionTag, in log: VersionLog?) {
    self.channel = channel
    let ledger: ReleaseLedger = log?.ledger ?? ReleaseLedger()
    var versions: [VersionLog.Version] = log?.versions ?? []
    for index in versions.indices { versions[index].keptBack = ledger.keptBack(by: versions[index].root) }
    self.ledger = ledger
    self.versions = versions
    moves = log?.moves ?? []
    index = log?.index ?? .zero
    rollout = log?.rollout
    lacksDeployFiles = log?.lacksDeployFiles ?? true
    holdsKeys = log?.kind == .plain
    current = versions.first { $0.tags.contains(channel.description) }
  }

  /// The position of another channel at the same moment.
  package func sibling(_ other: VersionTag, with history: VersionLog.TagHistory) -> ChannelPosition {
    var position: ChannelPosition = self
    (position.channel, position.current) = (other, find(.tag(other)))
    (position.moves, position.rollout) = (history.moves, history.rollout)
    return position
  }

  package var version: UInt64? { current?.number }
  package var hasNoVersions: Bool { versions.isEmpty }
  /// The version that the last move has left.
  package var previous: UInt64? { moves.first?.from }
  package var isAtNewest: Bool { current == versions.first }
  /// For a channel that does not exist, the version of `stable`, unless the newest one has the same content.
  package var stableForNewChannel: VersionLog.Version? {
    guard current == nil, let stable = find(.tag(.stable)), !stable.isUnusable else { return nil }
    return stable.root == versions.first?.root ? nil : stable
  }
  /// Whether another rollback would deploy a withdrawn version again.
  package var isRolledBack: Bool { moves.first?.withdraws ?? false }
  package var marks: [ChannelMark] { ChannelMark.all(of: channel, among: versions.flatMap(\.tags)) }

  /// Lets a move succeed only while the channel names this version.
  package var condition: TagChange.Condition { version.map { .version(VersionNumber($0)) } ?? .absent }

  package func find(_ selector: VersionSelector) -> VersionLog.Version? {
    switch selector {
    case .number(let number): versions.first { $0.number == number.rawValue }
    case .tag(let tag): versions.first { $0.tags.contains(tag.description) }
    }
  }

  /// Compares the root too, because a keyspace that was dropped gives its numbers to other content.
  package func find(_ version: VersionLog.Version) -> VersionLog.Version? {
    versions.first { $0.number == version.number && $0.root == version.root }
  }

  // MARK: Changes since an earlier read

  /// Also true if the channel has moved away and back.
  package func hasMoved(since earlier: ChannelPosition) -> Bool {
    version != earlier.version || moves != earlier.moves
  }

  /// The moves that `earlier` lacks. Moves have no ids, so this aligns the two lists.
  package func moves(since earlier: ChannelPosition) -> [VersionLog.Move] {
    let added = moves.indices.first { count in
      moves.dropFirst(count) == earlier.moves.prefix(max(0, VersionLimits.movesPerTag - count))
    }
    return Array(moves.prefix(added ?? moves.count))
  }

  /// Also true if the channel was removed, or was created again at a lower number.
  package func wasRolledBack(since earlier: ChannelPosition) -> Bool {
    let hasFallen = (version ?? 0) < (earlier.version ?? 0)
    return hasFallen || moves(since: earlier).contains(where: \.withdraws)
  }

  // MARK: Earlier versions

  /// The numbers that the channel is known to have named.
  var named: Set<UInt64> {
    let marked = marks.compactMap { find(.tag($0.tag)) }.map(\.number).filter { $0 < version ?? 0 }
    return Set(moves.map(\.to) + moves.compactMap(\.from) + marked)
  }

  /// The move that has taken this content off the channel; `nil` if none has, or the channel has named it since.
  package func withdrawal(of root: Digest) -> VersionLog.Move? {
    drop(of: root) ?? rollback(of: root)
  }

  /// As `withdrawal(of:)`, without the candidates that the server has dropped.
  private func rollback(of root: Digest) -> VersionLog.Move? {
    if current?.root != root, let move = ledger.withdrawal(of: root, from: channel) { return move }
    return withdrawal(ofAny: versions.filter { $0.root == root }.map(\.number))
  }

  func isWithdrawnByLedger(_ version: VersionLog.Version) -> Bool {
    version.root != current?.root && ledger.withdrawal(of: version.root, from: channel) != nil
  }

  /// All content that the channel must not get again by accident.
  /// - Parameter retryingFailed: leaves out a candidate that the server has dropped.
  package func withdrawals(retryingFailed: Bool) -> [ReleaseLedger.Withdrawal] {
    var roots: [Digest] = ledger.withdrawals.filter { $0.channel == channel }.map(\.root)
    if moves.contains(where: \.withdraws) { roots += versions.map(\.root) }
    if let candidate = rollout?.content.root { roots.append(candidate) }
    let skipsDrop = retryingFailed && rollout?.halt?.cause != .rollback
    return Set(roots).subtracting([current?.root].compactMap(\.self)).compactMap { root in
      let move = skipsDrop ? rollback(of: root) : withdrawal(of: root)
      return move.map { ReleaseLedger.Withdrawal(of: root, from: channel, by: $0) }
    }
  }

  /// What the channel has done to a version, such as "withdrawn from stable"; `nil` if nothing speaks against it.
  package func remark(on version: VersionLog.Version) -> String? {
    if rollout?.isDropped == true, rollout?.content.version == version.number {
      return "dropped from \(channel)"
    }
    let isWithdrawn = isWithdrawnByLedger(version) || withdrawal(ofAny: [version.number]) != nil
    return isWithdrawn ? "withdrawn from \(channel)" : nil
  }

  /// As `withdrawal(of:)`, for the version that a backup has on this channel. The keyspace may have forgotten it since.
  /// - Parameter time: when the backup was made, in Unix seconds.
  package func withdrawal(ofBackedUp version: VersionRecord, at time: UInt64) -> VersionLog.Move? {
    guard current?.root != version.root else { return nil }
    if let move = withdrawal(of: version.root) { return move }
    let number = version.number.rawValue
    let isRetained = versions.contains { $0.number == number }
    let arrivals = moves.filter { $0.to == number }
    // A keyspace that was dropped after the backup has given the number to other content.
    if !isRetained, arrivals.isEmpty || arrivals.contains(where: { $0.time <= time }),
      let move = withdrawal(ofAny: [number])
    {
      return move
    }
    // Removing the channel and creating it again withdraws a secret. A new keyspace begins at v1 instead.
    guard let creation = moves.last, creation.from == nil, creation.time >= time, creation.to > 1,
      arrivals.isEmpty
    else { return nil }
    return versions.contains { $0.root == version.root && named.contains($0.number) } ? nil : creation
  }

  /// A move back withdraws the version that it leaves, and the channel's earlier versions that it passes.
  func withdrawal(ofAny numbers: [UInt64]) -> VersionLog.Move? {
    // `named` reads the tags of all versions, and `version log` asks about each version on each channel.
    guard moves.contains(where: { move in numbers.contains { move.to < $0 && $0 <= move.from ?? 0 } }) else {
      return nil
    }
    let known = named.intersection(numbers)
    for move in moves {
      if known.contains(move.to) { return nil }
      guard let from = move.from else { continue }
      if known.contains(where: { move.to < $0 && $0 <= from }) { return move }
    }
    return nil
  }
}

extension ChannelPosition {
  /// The version of the rollout, while the server retains it.
  package var candidate: VersionLog.Version? {
    rollout.flatMap { find(.number(VersionNumber($0.content.version))) }
  }

  /// Whether the group has dropped a candidate, and all machines have returned. A status shows that until the channel moves, so
  /// a release of its own content, as after a revert, gets a new version.
  package var hasFailedCandidate: Bool { rollout.map { $0.needsPerson && !$0.holdsMachines } ?? false }

  /// The drop of a candidate with this content, which counts as a rollback until the channel moves.
  package func drop(of root: Digest) -> VersionLog.Move? {
    guard let rollout, rollout.isDropped, rollout.content.root == root, let version else { return nil }
    return rollout.drop(for: version)
  }
}

extension BatchRollout {
  /// The drop of the candidate as a move to the version that the channel names.
  package func drop(for version: UInt64) -> VersionLog.Move {
    var move = VersionLog.Move(from: content.version, to: version)
    move.isRollback = true
    if let halt, halt.cause == .rollback {
      move.writer = halt.name
      move.message = halt.detail
    } else {
      move.writer = "the server"
      move.message = haltReason ?? ""
    }
    return move
  }
}
