/// The versions of a keyspace that a backup holds: the tagged ones, and the newest.
///
/// Integers are little-endian:
///
///     format u8 = 1 | filtered u8 | keep u16 | number of versions u16 | for each: length u16 | `VersionRecord.encode`
package struct TaggedHistory: Hashable, Sendable {
  package struct Channel: Hashable, Sendable {
    package let name: VersionTag
    package let version: VersionRecord
  }

  private static let format: UInt8 = 1
  /// The writer of the version that a restore adds.
  static let restoringWriter: String = "restore"
  /// Leaves space for the numbers that a restore adds.
  private static let largestNumber = VersionNumber(1 << 60)

  /// How many of the newest versions the keyspace retains.
  package let keep: Int
  /// The oldest first. They have no log indexes and no sessions, which mean nothing in another group.
  package private(set) var versions: [VersionRecord]
  /// Whether an export's filter has changed a version, so that its number names other content in the original group.
  package private(set) var isFiltered = false
  /// `encode` leaves it out, because release 0.9.0 accepts no further bytes. A backup stores it beside the history.
  package var ledger: ReleaseLedger = ReleaseLedger()

  /// - Parameter retained: the oldest first.
  /// - Returns: `nil` if there is no version.
  package init?(of retained: [VersionRecord], keep: Int) {
    guard let head = retained.last else { return nil }
    self.keep = keep
    versions = (retained.dropLast().filter { !$0.tags.isEmpty } + [head]).map { $0.detached(at: .zero) }
  }

  package var head: VersionRecord { versions[versions.count - 1] }

  /// The versions before the newest. A backup stores each as its difference from the next one.
  package var older: [VersionRecord] { Array(versions.dropLast()) }

  /// The tags without the marks, those of the oldest version first.
  package var channels: [Channel] {
    versions.flatMap { version in
      version.tags.filter { ChannelMark($0.description) == nil }.map { Channel(name: $0, version: version) }
    }
  }

  /// What a reader gets that names no version.
  package var defaultVersion: DefaultVersion {
    DefaultVersion(
      hasStable: versions.version(.tag(.stable)) != nil, wasStableRemoved: ledger.wasStableRemoved)
  }

  /// Records what a filter has left of a version.
  package mutating func filter(_ number: VersionNumber, to position: KeyspacePosition) {
    guard let offset = versions.firstIndex(where: { $0.number == number }),
      versions[offset].position != position
    else { return }
    versions[offset].position = position
    isFiltered = true
  }

  /// The versions of the restored keyspace, which begin with those of `older`. The last one has the newest content, and a
  /// number that the former group cannot have used. If the history is filtered, all of them have such numbers.
  /// - Parameters:
  ///   - index: the index at which the restored log begins.
  ///   - now: Unix milliseconds.
  package func restored(after last: LastVersion, at index: LogIndex, now: UInt64) -> [VersionRecord] {
    var records: [VersionRecord] = versions.map { $0.detached(at: index) }
    let unused: VersionNumber = max(last.firstUnusedNumber(atMilliseconds: now), head.number.next)
    if isFiltered {
      for offset in records.indices {
        records[offset].number = VersionNumber(unused.rawValue + UInt64(offset))
        records[offset].reverted = nil
      }
    } else {
      var newest: VersionRecord = head.detached(at: index)
      (newest.number, newest.tags, newest.reverted, newest.isAdopted) = (unused, [], nil, false)
      newest.note = VersionNote(
        session: newest.note.session, time: now, writer: Self.restoringWriter,
        message: "restored from a backup of \(head.number)")
      records.append(newest)
      let expired: [VersionNumber] = records.expired(keeping: keep)
      records.removeAll { $0.number == head.number && expired.contains($0.number) }
    }
    for offset in records.indices.dropLast() { records[offset].replaced = index }
    return records
  }

  package func encode() -> [UInt8] {
    var bytes: [UInt8] = [Self.format, isFiltered ? 1 : 0]
    for number in [keep, versions.count] { bytes.append(littleEndian: UInt16(number)) }
    for record in versions { bytes.append(record.encode(), prefix: .u16) }
    return bytes
  }

  /// - Returns: `nil` unless `encode` produces exactly these bytes, and a keyspace can have these versions.
  package init?(decoding bytes: [UInt8]) {
    var reader = LittleEndianReader(bytes)
    guard reader.u8() == Self.format, let filtered = reader.u8(), let keep = reader.u16().map({ Int($0) }),
      let records = reader.list(.u16, { $0.field(.u16).flatMap { VersionRecord(decoding: $0) } }),
      records.count <= VersionLimits.versions, records.allSatisfy({ $0.number <= Self.largestNumber }),
      zip(records, records.dropFirst()).allSatisfy({ $0.number < $1.number }),
      1...VersionLimits.versions ~= keep
    else { return nil }
    let tags: [VersionTag] = records.flatMap(\.tags)
    guard Set(tags).count == tags.count else { return nil }
    self.init(of: records, keep: keep)
    isFiltered = filtered == 1
    guard encode() == bytes else { return nil }
  }

  /// No bytes stand for an empty ledger.
  package func encodeLedger() -> [UInt8] { ledger.isEmpty ? [] : ledger.encode() }

  package init?(decoding bytes: [UInt8], ledger encoded: [UInt8]) {
    self.init(decoding: bytes)
    guard !encoded.isEmpty else { return }
    guard let decoded = ReleaseLedger(decoding: encoded) else { return nil }
    ledger = decoded
  }
}

extension VersionRecord {
  /// The facts about this version that hold in another group, as if the entry at `index` had published it.
  fileprivate func detached(at index: LogIndex) -> VersionRecord {
    let note = VersionNote(
      session: SessionID(high: 0, low: index.rawValue), time: note.time, writer: note.writer,
      message: note.message)
    var record = VersionRecord(
      number: number, position: position, index: index, note: note, reverted: reverted, tags: tags)
    (record.isAdopted, record.hasUnfinishedPush) = (isAdopted, hasUnfinishedPush)
    return record
  }
}

/// The tags of a keyspace, for messages.
package struct TagList: Hashable, Sendable, CustomStringConvertible {
  private static let namedTags = 20

  /// Those of the newest version first.
  package let tags: [String]
  /// The version that each tag names.
  package let numbers: [String: UInt64]

  /// - Parameter versions: the oldest first.
  /// - Returns: `nil` if there is no tag.
  package init?(_ versions: [VersionRecord]) {
    self.init(
      pairs: versions.reversed().flatMap { each in each.tags.map { ("\($0)", each.number.rawValue) } })
  }

  /// - Returns: `nil` if there is no tag.
  package init?(_ log: VersionLog) {
    self.init(pairs: log.versions.flatMap { each in each.tagsWithoutMarks.map { ($0, each.number) } })
  }

  private init?(pairs: [(String, UInt64)]) {
    guard !pairs.isEmpty else { return nil }
    tags = pairs.map(\.0)
    numbers = Dictionary(pairs) { first, _ in first }
  }

  /// Such as "canary (v5), stable (v3)".
  package var description: String {
    let named: [String] = tags.prefix(Self.namedTags).map { "\(printable($0.utf8)) (v\(numbers[$0] ?? 0))" }
    return named.joined(separator: ", ")
      + (tags.count > named.count ? " and \(tags.count - named.count) more" : "")
  }
}
