/// What a backup knows about the version numbers of a keyspace, so that a restored keyspace uses none of them again.
///
/// Machines may know numbers that the backup lacks, and an old number must never name other content. Numbers do start
/// again in a keyspace that is dropped and created anew, and in a data directory that was put back from a copy.
package struct LastVersion: Hashable, Sendable {
  /// No keyspace is expected to average more versions in a second.
  private static let versionsPerSecond: UInt64 = 100
  /// Covers ten minutes at that rate, for clocks that differ.
  private static let margin: UInt64 = 60_000
  /// Keeps the numbers below `VersionNumber.maximum`, whatever a backup or a clock says.
  private static let largest: UInt64 = 1 << 50
  private static let noteSuffix = "; numbers continue at "

  /// The newest version at `time`; zero if the keyspace was versioned, but its backup did not record the number.
  package let number: UInt64
  /// Unix seconds.
  package let time: UInt64

  package init(number: UInt64, time: UInt64) {
    self.number = min(number, Self.largest)
    self.time = min(time, Self.largest)
  }

  package static let unknown = LastVersion(number: 0, time: 0)

  package var isKnown: Bool { number > 0 }

  /// A number that the former group cannot have reached by this time.
  package func firstUnusedNumber(atMilliseconds now: UInt64) -> VersionNumber {
    let elapsed: UInt64 = now - min(now, time * 1000)
    return VersionNumber(number + Self.margin + min(Self.largest, elapsed / (1000 / Self.versionsPerSecond)))
  }

  /// Whether a history that retains this version has continued the numbers.
  package func isContinued(by oldest: VersionNumber) -> Bool {
    isKnown && oldest >= firstUnusedNumber(atMilliseconds: 0)
  }

  /// The message for the entry that makes the restored keyspace versioned. It tells apply the first number, for which
  /// that entry has no field.
  package func adoptionMessage(atMilliseconds now: UInt64) -> String {
    "restored from a backup of v\(number)\(Self.noteSuffix)\(firstUnusedNumber(atMilliseconds: now))"
  }

  /// The number of the version that adopts a keyspace's content.
  package static func number(adoptedWith note: VersionNote) -> VersionNumber {
    guard let suffix = note.message.firstRange(of: noteSuffix),
      case .number(let number)? = VersionSelector(String(note.message[suffix.upperBound...]))
    else { return .first }
    return number
  }
}

/// The `LastVersion` of each keyspace that was versioned before the group was restored. Only a restore writes it.
///
/// It is a `DisguisedRecord`. Each entry has three little-endian integers:
///
///     the first bytes of the SHA-256 of the keyspace's name, or 0 for all other keyspaces u64 | number u64 | time u64
package struct RestoredVersions: Hashable, Sendable {
  package static let key = ControlKey(kind: .zones, keyspace: DisguisedRecord.restoredVersions.name(0))

  private static let capacity = ControlTable.valueBytes / 24
  private static let others: UInt64 = 0

  private var entries: [UInt64: LastVersion] = [:]

  /// Keyspaces beyond the capacity share one entry, with the highest number and the earliest time among them.
  package init(_ versions: [KeyspaceName: LastVersion]) {
    for (position, (name, last)) in versions.sorted(by: { $0.key < $1.key }).enumerated() {
      let id: UInt64 = position < Self.capacity - 1 ? Self.id(of: name) : Self.others
      let known: [LastVersion] = [entries[id], last].compactMap(\.self).filter(\.isKnown)
      entries[id] = LastVersion(number: known.map(\.number).max() ?? 0, time: known.map(\.time).min() ?? 0)
    }
  }

  package init(in controls: ControlTable) {
    var reader = LittleEndianReader(controls[Self.key] ?? [])
    while let id = reader.u64(), let number = reader.u64(), let time = reader.u64() {
      entries[id] = LastVersion(number: number, time: time)
    }
  }

  package subscript(name: KeyspaceName) -> LastVersion? {
    entries.isEmpty ? nil : entries[Self.id(of: name)] ?? entries[Self.others]
  }

  package func encode() -> [UInt8] {
    entries.sorted { $0.key < $1.key }.flatMap { id, last in
      [id, last.number, last.time].flatMap { [UInt8](littleEndian: $0) }
    }
  }

  private static func id(of name: KeyspaceName) -> UInt64 {
    var reader = LittleEndianReader(SHA256.digest(Array(name.description.utf8)).bytes)
    return reader.u64() ?? others
  }
}
