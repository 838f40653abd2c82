/// A request to point a tag at a version, whichever version it names now.
public struct TagChange: Hashable, Sendable {
  /// What the tag must name for the change to take effect.
  package enum Condition: Hashable, Sendable {
    case any
    /// The tag does not exist.
    case absent
    case version(VersionNumber)

    /// - Returns: `nil` unless the text is a version such as `v12`, or `none`.
    package init?(_ text: String) {
      if case .number(let number)? = VersionSelector(text) {
        self = .version(number)
      } else if text == "none" {
        self = .absent
      } else {
        return nil
      }
    }

    /// The text that `init` accepts; empty for `any`.
    package var text: String {
      switch self {
      case .any: ""
      case .absent: "none"
      case .version(let number): number.description
      }
    }

    /// - Parameter found: the version that the tag names.
    package func refusal(of tag: VersionTag, naming found: VersionNumber?) -> VersionRefusal? {
      switch self {
      case .any: nil
      case .absent: found == nil ? nil : .tagMismatch(tag, expected: nil, found: found)
      case .version(let number): found == number ? nil : .tagMismatch(tag, expected: number, found: found)
      }
    }
  }

  package var tag: VersionTag
  /// `nil` for a rollback, which returns the tag to the version that it named before its last move.
  package var target: VersionSelector?
  package var condition: Condition
  package var note: VersionNote

  package init(
    _ tag: VersionTag, to target: VersionSelector?, if condition: Condition = .any, note: VersionNote
  ) {
    self.tag = tag
    self.target = target
    self.condition = condition
    self.note = note
  }

  /// The version that the tag is to name.
  /// - Parameter moves: the tag's recorded moves, oldest first.
  package func destination(among versions: [VersionRecord], after moves: [TagMove]) throws(VersionRefusal)
    -> VersionRecord
  {
    let current: VersionNumber? = versions.version(.tag(tag))?.number
    if let reason = condition.refusal(of: tag, naming: current) { throw reason }
    let selector: VersionSelector = if let target { target } else { .number(try previous(current, moves)) }
    guard let version = versions.version(selector) else { throw .unknownVersion(selector) }
    guard versions.moving(tag, to: version.number) != nil else { throw .tooManyTags }
    return version
  }

  /// A second rollback is refused, because it would deploy the version that the first one has withdrawn.
  private func previous(_ current: VersionNumber?, _ moves: [TagMove]) throws(VersionRefusal) -> VersionNumber
  {
    guard current != nil else { throw .unknownVersion(.tag(tag)) }
    guard let last = moves.last, let from = last.from else { throw .neverMoved(tag) }
    guard !last.isRollback else { throw .rolledBack(tag, from: from, to: last.to) }
    return from
  }
}

/// One recorded move of a tag.
package struct TagMove: Hashable, Sendable {
  /// `nil` if the move created the tag.
  package var from: VersionNumber?
  package var to: VersionNumber
  /// The log entry that moved the tag.
  package var index: LogIndex
  package var note: VersionNote
  package var isRollback: Bool

  package init(from: VersionNumber?, to: VersionNumber, index: LogIndex, note: VersionNote, isRollback: Bool)
  {
    self.from = from
    self.to = to
    self.index = index
    self.note = note
    self.isRollback = isRollback
  }
}

/// A rollback that skips versions is an ordinary move in the log.
/// The upper half of its session id tells it apart.
extension TagMove {
  /// "rollback" in ASCII.
  private static let skippingMark: UInt64 = 0x726f_6c6c_6261_636b

  package var isSkippingRollback: Bool { note.session.high == Self.skippingMark }

  package static func skippingSession(for session: SessionID) -> SessionID {
    SessionID(high: skippingMark, low: session.high ^ session.low)
  }
}

extension TagChange {
  /// The checks that only the leader makes, before it proposes the change.
  /// - Parameters:
  ///   - moves: the tag's recorded moves, oldest first.
  ///   - readIndex: where the client has read the tag; zero if it has not said.
  package func leaderRefusal(after moves: [TagMove], readAt readIndex: LogIndex) -> VersionRefusal? {
    guard let last = moves.last else { return nil }
    if readIndex > .zero, last.index > readIndex {
      return .tagMismatch(tag, expected: last.from, found: last.to)
    }
    guard target == nil, last.isSkippingRollback, let from = last.from else { return nil }
    return .rolledBack(tag, from: from, to: last.to)
  }
}

extension [VersionRecord] {
  /// The versions after a tag has moved. The one that loses the tag becomes its previous version.
  /// - Returns: `nil` if that would exceed the limits on tags.
  package func moving(_ tag: VersionTag, to number: VersionNumber) -> [VersionRecord]? {
    guard version(.tag(tag))?.number != number else { return self }
    var moved: [VersionRecord] = self
    for index in indices {
      moved[index].remove(tag)
      if self[index].tags.contains(tag) {
        moved[index].formerTags = (moved[index].formerTags + [tag]).sorted()
      }
      if self[index].number == number { moved[index].add(tag) }
    }
    let fits: Bool =
      moved.count(where: \.isHeldByTag) <= VersionLimits.taggedVersions
      && moved.allSatisfy { $0.tags.count <= VersionLimits.tagsPerVersion }
    return fits ? moved : nil
  }
}

extension EntrySource {
  /// The latest moves of a tag, oldest first.
  package func moves(of tag: VersionTag, in history: KeyspaceRecord) throws(StoreError) -> [TagMove] {
    guard let bytes = try value(of: HistoryKey.moves(of: tag), in: history) else { return [] }
    guard let moves = [TagMove](decoding: bytes) else {
      throw damage("keyspace \(history.name) has an invalid record of the moves of tag \(tag)")
    }
    return moves
  }
}
