/// Bounds of a keyspace's version history.
package enum VersionLimits {
  /// How many of the newest versions a keyspace retains, unless `version keep` sets another number.
  package static let defaultKeep = 10
  /// Retained versions, tagged or not. A read of the oldest one searches this many layers.
  package static let versions = 100
  /// Leaves space for one untagged version, so that tags never block a push.
  package static let taggedVersions = versions - 1
  package static let tagsPerVersion = 16
  package static let movesPerTag = 32
  package static let messageBytes = 1024
  /// Layers of retained and of forgotten versions. Pushes wait while the leader is this far behind with forgetting.
  package static let layers = 2 * versions
  /// Bytes of old values that one entry of a draft copies. The last value may exceed the limit.
  package static let copiedBytes = 8 << 20
}

/// Who published a version, when, and why.
public struct VersionNote: Hashable, Sendable {
  /// The push or request that made the version. A retry with the same session finds the version.
  public let session: SessionID
  /// Unix milliseconds on the clock of the proposer.
  public let time: UInt64
  /// See `KeyspaceWriter.name`.
  public let writer: String
  /// Any text of the user. Escape it before printing it.
  public let message: String

  /// Sanitizes `writer` as `WriterRequest` does, and truncates `message` to `VersionLimits.messageBytes`.
  public init(session: SessionID, time: UInt64, writer: String, message: String = "") {
    self.session = session
    self.time = time
    self.writer = WriterRequest(.default, writer: writer).writer
    self.message = Self.fitting(message: message) { _ in }
  }

  /// Cuts a message to `VersionLimits.messageBytes`. A long commit message must not stop a release or a rollback.
  package static func fitting(message: String, warn: (String) -> Void) -> String {
    guard message.utf8.count > VersionLimits.messageBytes else { return message }
    warn("warning: the message is cut to \(VersionLimits.messageBytes) bytes")
    var scalars = String.UnicodeScalarView()
    var bytes = 0
    for scalar in message.unicodeScalars {
      bytes += UTF8.width(scalar)
      guard bytes <= VersionLimits.messageBytes else { break }
      scalars.append(scalar)
    }
    return String(scalars)
  }

  /// Shortens a message, which may be a whole commit message, to the start of its first line.
  package static func subject(of message: String) -> String {
    let line = message.split(whereSeparator: \.isNewline).first ?? ""
    return line.count > subjectLength ? "\(line.prefix(subjectLength - 1))…" : String(line)
  }

  private static let subjectLength: Int = 60

  /// The start of the name under which a mirror publishes.
  package static let mirrorPrefix = "mirror of group "

  package var isByMirror: Bool { writer.hasPrefix(Self.mirrorPrefix) }
}

/// A published version of a keyspace. Only `tags`, `formerTags` and `replaced` ever change.
public struct VersionRecord: Hashable, Sendable {
  public var number: VersionNumber
  /// The root and the totals of the version's entries.
  public var position: KeyspacePosition
  /// The log entry that published the version.
  public var index: LogIndex
  /// The log entry that published the next version; `nil` for the head.
  public var replaced: LogIndex?
  public var note: VersionNote
  /// Whether this is the content that the keyspace had before it became versioned.
  public var isAdopted = false
  /// Whether the content is what an unfinished ordinary push left before the keyspace became versioned.
  public var hasUnfinishedPush = false
  /// The version whose content a revert restored; `nil` for other versions.
  public var reverted: VersionNumber?
  /// In ascending order.
  public var tags: [VersionTag]
  /// The tags whose last move has left this version, in ascending order. It is retained so that they can move back.
  package var formerTags: [VersionTag] = []

  public init(
    number: VersionNumber, position: KeyspacePosition, index: LogIndex, note: VersionNote,
    reverted: VersionNumber? = nil, tags: [VersionTag] = []
  ) {
    self.number = number
    self.position = position
    self.index = index
    self.note = note
    self.reverted = reverted
    self.tags = tags
  }

  public var root: Digest { position.root }

  /// Whether a tag retains this version.
  package var isHeldByTag: Bool { !tags.isEmpty || !formerTags.isEmpty }

  /// The root that a `RootCondition` sees in this head. `.absent` holds for an empty ordinary keyspace, and still does
  /// after the push has made it versioned.
  package var conditionRoot: Digest? { isAdopted && position.entries == 0 ? nil : root }
}

/// The retained versions of a keyspace, oldest first.
extension [VersionRecord] {
  package func version(_ selector: VersionSelector) -> VersionRecord? {
    switch selector {
    case .number(let number): first { $0.number == number }
    case .tag(let tag): first { $0.tags.contains(tag) }
    }
  }

  /// The newest version that a session published.
  package func version(publishedBy session: SessionID) -> VersionRecord? {
    last { $0.note.session == session }
  }

  /// Why a version cannot get a tag; `nil` if it can.
  /// - Parameter number: `nil` for the next version.
  package func refusal(toAdd tag: VersionTag, to number: VersionNumber?) -> VersionRefusal? {
    if let owner = version(.tag(tag)) { return owner.number == number ? nil : .tagInUse(tag, owner.number) }
    let subject = first { $0.number == number }
    let isFull =
      subject?.isHeldByTag == true
      ? subject?.tags.count ?? 0 >= VersionLimits.tagsPerVersion
      : count(where: \.isHeldByTag) >= VersionLimits.taggedVersions
    return isFull ? .tooManyTags : nil
  }

  /// The versions to forget. Tagged versions stay, and so do `keep` versions, as far as `VersionLimits.versions` allows.
  ///
  /// Those are the newest two, because their jobs may be about to move a channel, then the newest of `released`, and then the
  /// newest others.
  package func expired(keeping keep: Int, preferring released: Set<VersionNumber> = []) -> [VersionNumber] {
    let older = dropLast(2)
    let others: [VersionRecord] = older.filter { !released.contains($0.number) }
    let ranked: [VersionRecord] = others + older.filter { released.contains($0.number) } + suffix(2)
    let untagged = ranked.filter { !$0.isHeldByTag }.map(\.number)
    let old = ranked.dropLast(keep).count { !$0.isHeldByTag }
    return [VersionNumber](untagged.prefix(Swift.max(old, count - VersionLimits.versions)))
  }
}
