/// What a keyspace remembers of its releases beyond its versions and the moves of their tags.
///
/// It names content by its root, so it stays true when a version is forgotten or gets another number. Servers, snapshots,
/// exports and repositories store the same encoding.
///
/// The server cannot tell a forward move from `rollback --to`, which may return to withdrawn content. So a client reads the
/// ledger with its channel, and refuses withdrawn content itself. Removing a channel
/// withdraws nothing and clears nothing. A candidate that the group has dropped by itself is not recorded.
package struct ReleaseLedger: Hashable, Sendable {
  /// Content that a person has rolled back from a channel, and that the channel has not named since.
  package struct Withdrawal: Hashable, Sendable {
    package let channel: VersionTag
    package let root: Digest
    /// The rollback.
    package let move: VersionLog.Move

    package init(of root: Digest, from channel: VersionTag, by move: VersionLog.Move) {
      var short = move
      short.isRollback = true
      short.writer = WriterRequest(.default, writer: move.writer).writer
      short.message = VersionNote.fitting(message: move.message) { _ in }
      self.channel = channel
      self.root = root
      self.move = short
    }
  }

  /// The patterns with which `publish` has left files out of some versions.
  struct Rules: Hashable, Sendable {
    let patterns: [String]
    /// The oldest first.
    var roots: [Digest]

    var bytes: Int { patterns.reduce(0) { $0 + $1.utf8.count + 2 } + roots.count * Digest.byteCount }
  }

  /// Beyond this, the oldest withdrawal gives way, and one from `stable` only if there is no other.
  package static let maximumWithdrawals: Int = 256
  /// For all lists of patterns with their roots. Beyond this, the list that was used longest ago gives way.
  package static let maximumRuleBytes: Int = 256 << 10
  /// Covers every version that a server can retain.
  package static let maximumRootsPerList: Int = 2 * VersionLimits.versions

  /// The oldest first.
  package internal(set) var withdrawals: [Withdrawal] = []
  /// The list that was used longest ago first. No root is in two of them.
  var rules: [Rules] = []
  /// Whether `stable` was ever removed. It may exist again.
  package var wasStableRemoved: Bool = false

  package init() {}

  package var isEmpty: Bool { self == ReleaseLedger() }

  /// Adds what another ledger knows. Where both know a withdrawal or the patterns of a root, the other one wins.
  package mutating func merge(_ other: ReleaseLedger) {
    for withdrawal in other.withdrawals { add(withdrawal) }
    for list in other.rules {
      for root in list.roots { setKeptBack(list.patterns, by: root) }
    }
    wasStableRemoved = wasStableRemoved || other.wasStableRemoved
  }

  // MARK: Withdrawn content

  /// The rollback that has taken this content off the channel.
  package func withdrawal(of root: Digest, from channel: VersionTag) -> VersionLog.Move? {
    withdrawals.first { $0.root == root && $0.channel == channel }?.move
  }

  package mutating func add(_ withdrawal: Withdrawal) {
    clearWithdrawal(of: withdrawal.root, from: withdrawal.channel)
    withdrawals.append(withdrawal)
    guard withdrawals.count > Self.maximumWithdrawals else { return }
    withdrawals.remove(at: withdrawals.dropLast().firstIndex { $0.channel != .stable } ?? 0)
  }

  package mutating func clearWithdrawal(of root: Digest, from channel: VersionTag) {
    withdrawals.removeAll { $0.root == root && $0.channel == channel }
  }

  /// Takes note of a channel's latest move, and of earlier rollbacks that the ledger lacks.
  ///
  /// A move clears the withdrawal of the content that it names. A move to a lower number withdraws the version that it leaves,
  /// and the channel's earlier versions that it passes.
  /// - Parameters:
  ///   - moves: the newest first.
  ///   - roots: those of the retained versions, by number.
  package mutating func record(_ moves: [VersionLog.Move], of channel: VersionTag, roots: [UInt64: Digest]) {
    let named: [UInt64] = Set(moves.map(\.to) + moves.compactMap(\.from)).sorted()
    var namedSince: Set<Digest> = []
    for move in moves {
      // A forgotten version may have had the content that this move or an earlier one has left.
      guard let destination = roots[move.to] else { break }
      namedSince.insert(destination)
      for number in named where move.to < number && number <= move.from ?? 0 {
        guard let root = roots[number], !namedSince.contains(root) else { continue }
        if withdrawal(of: root, from: channel) == nil { add(Withdrawal(of: root, from: channel, by: move)) }
      }
    }
    if let current = moves.first.flatMap({ roots[$0.to] }) { clearWithdrawal(of: current, from: channel) }
  }

  // MARK: Files that were kept back

  /// The patterns with which `publish` has made this content; empty if it had none, or they are unknown.
  package func keptBack(by root: Digest) -> [String] {
    rules.first { $0.roots.contains(root) }?.patterns ?? []
  }

  /// Replaces the patterns of some content. An empty list, or one beyond the limits of `Exclusions`, changes nothing.
  package mutating func setKeptBack(_ patterns: [String], by root: Digest) {
    let added = Rules(patterns: patterns, roots: [root])
    let fits = added.bytes <= Self.maximumRuleBytes && patterns.allSatisfy { $0.utf8.count <= UInt16.max }
    guard 1...Exclusions.maximumPatterns ~= patterns.count, fits else { return }
    removeKeptBack { $0 == root }
    let known: [Digest] = rules.first { $0.patterns == patterns }?.roots ?? []
    rules.removeAll { $0.patterns == patterns }
    rules.append(Rules(patterns: patterns, roots: (known + [root]).suffix(Self.maximumRootsPerList)))
    while rules.reduce(0, { $0 + $1.bytes }) > Self.maximumRuleBytes { rules.removeFirst() }
  }

  /// Forgets the patterns of content that no version has any more.
  package mutating func removeKeptBack(where isGone: (Digest) -> Bool) {
    for index in rules.indices { rules[index].roots.removeAll(where: isGone) }
    rules.removeAll(where: \.roots.isEmpty)
  }
}

/// The ledger that a log entry merges into that of a keyspace.
public struct LedgerAmendment: Hashable, Sendable {
  let ledger: ReleaseLedger

  package init(_ ledger: ReleaseLedger) { self.ledger = ledger }
}
