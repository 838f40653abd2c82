package import StreamDiffCore

/// What a repository remembers beyond its head, as of one head. It performs no I/O.
///
/// StreamDiff 0.9.0 writes no ledger. A later writer learns from the head at most the last two moves that 0.9.0 has
/// made of each channel, and no key that only 0.9.0 has used. If only 0.9.0 has ever set tags, nothing records that
/// `stable` was removed, and a pull then takes the newest version.
package struct HeadLedger: Hashable, Sendable {
  /// A version that a tag has named.
  struct Stop: Hashable, Sendable {
    let version: UInt64
    let root: Digest
  }

  struct Channel: Hashable, Sendable {
    var tag: RepositoryHead.Tag
    /// The latest versions that the tag has named and has not gone back from, the oldest first.
    var trail: [Stop] = []
  }

  /// The ledger that a keyspace had on its server, from one backup on.
  struct BackedUp: Hashable, Sendable {
    let keyspace: KeyspaceName
    let since: UInt64
    let ledger: ReleaseLedger
  }

  /// The tags of the head, in its order.
  var channels: [Channel] = []
  /// That of the published keyspace.
  package internal(set) var releases: ReleaseLedger = ReleaseLedger()
  /// True for a version that `stable` has named, and false for one that was published only to other channels.
  var isOnStable: [UInt64: Bool] = [:]
  /// A rebuild has lost the tags, so any version below this number may have had one.
  var rebuiltBelow: UInt64 = 0
  /// The last known state of the tags that a rebuild has lost, and that nobody has set again.
  package internal(set) var lostTags: [RepositoryHead.Tag] = []
  /// The keys that have signed the repository before the present one.
  var formerKeys: [VerifyingKey] = []
  /// The oldest first.
  var backups: [BackedUp] = []

  package init() {}

  var tags: [RepositoryHead.Tag] { channels.map(\.tag) }

  // MARK: Tags

  /// The versions whose roots `follow` needs, and the ledger lacks.
  func unknownVersions(in head: RepositoryHead) -> Set<UInt64> {
    let moved = Set(head.tags).subtracting(tags)
    return Set(moved.flatMap { [$0.version, $0.previous].compactMap(\.self) }).subtracting(knownRoots.keys)
  }

  private var knownRoots: [UInt64: Digest] {
    Dictionary(channels.flatMap(\.trail).map { ($0.version, $0.root) }) { first, _ in first }
  }

  /// Takes note of what has changed up to this head. A head shows the last move of each tag, so this also finds most moves
  /// of writers that keep no ledger.
  /// - Parameter roots: those of `unknownVersions`, as far as they can be read.
  package mutating func follow(_ head: RepositoryHead, roots: [UInt64: Digest]) {
    let roots = roots.merging(knownRoots) { given, _ in given }
    let known = Dictionary(channels.map { ($0.tag.name, $0) }) { first, _ in first }
    let hasStable = head.tag(named: .stable) != nil
    if known[.stable] != nil, !hasStable { releases.wasStableRemoved = true }
    var followed: [Channel] = []
    for tag in head.tags { followed.append(follow(tag, from: known[tag.name], roots: roots)) }
    channels = followed

    let listed = Set(head.versions.map(\.number))
    isOnStable = isOnStable.filter { listed.contains($0.key) }
    let hadLostTags = !lostTags.isEmpty
    lostTags.removeAll { head.tag(named: $0.name) != nil }
    if hasStable || hadLostTags && lostTags.isEmpty { rebuiltBelow = 0 }
    lostTags.removeAll { !listed.contains($0.version) }
  }

  private mutating func follow(_ tag: RepositoryHead.Tag, from known: Channel?, roots: [UInt64: Digest])
    -> Channel
  {
    if let known, known.tag == tag { return known }
    // A tag that was removed and set again has not been rolled back.
    let isContinued = tag.previous != nil || known?.tag.version == tag.version
    var position: UInt64? = isContinued ? known?.tag.version : nil
    var trail: [Stop] = isContinued ? known?.trail ?? [] : []
    for number in [tag.previous, tag.version].compactMap(\.self) where number != position {
      let move = VersionLog.Move(from: position, to: number)
      for passed in trail where passed.version > number {
        releases.add(ReleaseLedger.Withdrawal(of: passed.root, from: tag.name, by: move))
      }
      trail.removeAll { $0.version >= number }
      if let root = roots[number] {
        trail.append(Stop(version: number, root: root))
        releases.clearWithdrawal(of: root, from: tag.name)
      }
      if tag.name == .stable { isOnStable[number] = true }
      position = number
    }
    return Channel(tag: tag, trail: trail.suffix(VersionLimits.movesPerTag))
  }

  /// Takes note of a rebuilt head, which has no tags.
  mutating func loseTags(to head: RepositoryHead) {
    lostTags = (lostTags + tags).sorted { $0.name < $1.name }.suffix(RepositoryLimits.tags)
    follow(head, roots: [:])
    rebuiltBelow = head.nextVersion
  }

  /// Drops what concerns versions that a restored head does not have. Their numbers will be used again.
  mutating func rewind(to head: RepositoryHead) {
    channels = []
    isOnStable = isOnStable.filter { $0.key < head.nextVersion }
    backups.removeAll { $0.since >= head.nextVersion }
  }

  // MARK: Backups

  /// The ledger that a keyspace had on its server at a backup.
  package func releases(of keyspace: KeyspaceName, inBackup version: UInt64) -> ReleaseLedger {
    backups.last { $0.keyspace == keyspace && $0.since <= version }?.ledger ?? ReleaseLedger()
  }

  /// Records the ledgers of the next backup. Those of earlier backups give way if space is short, the oldest first.
  /// - Parameter head: the head before that backup.
  /// - Returns: whether any of them differs from that of the backup before.
  @discardableResult
  package mutating func add(backedUp ledgers: [KeyspaceName: ReleaseLedger], after head: RepositoryHead)
    -> Bool
  {
    var current = Dictionary(backups.map { ($0.keyspace, $0) }) { _, later in later }
    var space = current.values.reduce(RepositoryLimits.backedUpLedgerBytes) { $0 - $1.bytes }
    var added: [BackedUp] = []
    for (name, ledger) in ledgers.sorted(by: { $0.key < $1.key })
    where ledger != current[name]?.ledger ?? ReleaseLedger() {
      let entry = BackedUp(keyspace: name, since: head.nextVersion, ledger: ledger)
      let growth = entry.bytes - (current[name]?.bytes ?? 0)
      guard growth <= space else { continue }
      space -= growth
      current[name] = entry
      added.append(entry)
    }
    guard !added.isEmpty else { return false }

    let readable: [UInt64] = (head.versions + head.retired.map(\.version)).map(\.number).sorted()
    var ends: [KeyspaceName: UInt64] = [:]
    var kept: [BackedUp] = []
    for entry in (backups + added).reversed() {
      if let end = ends.updateValue(entry.since, forKey: entry.keyspace) {
        let next = readable.partitioningIndex { $0 >= entry.since }
        guard next < readable.count, readable[next] < end else { continue }
        space -= entry.bytes
        guard space >= 0 else { continue }
      }
      kept.append(entry)
    }
    backups = kept.reversed()
    return true
  }
}

extension HeadLedger.BackedUp {
  /// At least its stored size.
  fileprivate var bytes: Int { keyspace.description.utf8.count + ledger.encode().count + 16 }
}

///     list of (tag | list of (version | root)) | `ReleaseLedger` | list of (version | on stable) | rebuilt below
///       | lost tags | former keys | list of (keyspace | first backup | `ReleaseLedger`)
extension HeadLedger {
  func write(to writer: inout FieldWriter) {
    writer.list(channels) { channel, writer in
      channel.tag.write(to: &writer)
      writer.list(channel.trail) { stop, writer in
        writer.number(stop.version)
        writer.digest(stop.root)
      }
    }
    writer.counted(releases.encode())
    writer.list(isOnStable.sorted { $0.key < $1.key }) { entry, writer in
      writer.number(entry.key)
      writer.flag(entry.value)
    }
    writer.number(rebuiltBelow)
    writer.list(lostTags) { $0.write(to: &$1) }
    writer.list(formerKeys) { $1.raw($0.raw) }
    writer.list(backups) { entry, writer in
      writer.counted(entry.keyspace.description.utf8)
      writer.number(entry.since)
      writer.counted(entry.ledger.encode())
    }
  }

  static func read(from reader: inout FieldReader) throws(RepositoryError) -> Self {
    var ledger = Self()
    ledger.channels = try reader.list("number of tags", atMost: RepositoryLimits.tags, readChannel)
    ledger.releases = try readReleases(from: &reader)
    for _ in 0..<(try reader.number("number of versions", atMost: RepositoryLimits.versions)) {
      let version = UInt64(try reader.number("version"))
      ledger.isOnStable[version] = try reader.flag()
    }
    ledger.rebuiltBelow = UInt64(try reader.number("version"))
    ledger.lostTags = try reader.list(
      "number of tags", atMost: RepositoryLimits.tags, RepositoryHead.Tag.read)
    ledger.formerKeys = try reader.list("number of keys", atMost: RepositoryLimits.formerKeys) {
      reader throws(RepositoryError) in
      VerifyingKey(raw: Array(try reader.raw(VerifyingKey.byteCount)))
    }
    ledger.backups = try reader.list("number of ledgers", atMost: RepositoryLimits.number, readBackedUp)
    return ledger
  }

  private static func readChannel(from reader: inout FieldReader) throws(RepositoryError) -> Channel {
    let tag = try RepositoryHead.Tag.read(from: &reader)
    let trail = try reader.list("length of a trail", atMost: VersionLimits.movesPerTag) {
      reader throws(RepositoryError) in
      Stop(version: UInt64(try reader.number("version")), root: try reader.digest())
    }
    return Channel(tag: tag, trail: trail)
  }

  private static func readBackedUp(from reader: inout FieldReader) throws(RepositoryError) -> BackedUp {
    let text = try reader.counted("length of a keyspace's name", atMost: Int(UInt8.max))
    guard let name = KeyspaceName(stored: String(decoding: text, as: UTF8.self)) else {
      throw reader.malformed("the name of a keyspace is invalid")
    }
    let since = UInt64(try reader.number("version"))
    return BackedUp(keyspace: name, since: since, ledger: try readReleases(from: &reader))
  }

  private static func readReleases(from reader: inout FieldReader) throws(RepositoryError) -> ReleaseLedger {
    let bytes = try reader.counted("size of a keyspace's ledger", atMost: ReleaseLedger.maximumBytes)
    guard let ledger = ReleaseLedger(decoding: Array(bytes)) else {
      throw reader.malformed("the releases of a keyspace are invalid")
    }
    return ledger
  }
}
