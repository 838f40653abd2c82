/// What a key held in a version, saved when the key first changed after that version.
///
///     0                                                   the key was absent
///     1 | value                                           a short value
///     2 | entry digest | length u32 LE | layer u64 LE     a long value, stored at `HistoryKey.value`
///
/// A value of maximum size has no space for a header, so long values are entries of their own. They also stay in place
/// when their record moves to another layer.
package enum UndoRecord: Hashable, Sendable {
  case absent
  case inline([UInt8])
  /// - Parameter layer: the layer in which the record was first saved.
  case separate(Digest, valueBytes: Int, layer: VersionNumber)

  /// The longest value that a record contains.
  package static let inlineBytes = 1000

  /// The length of the old value; `nil` if the key was absent.
  package var valueBytes: Int? {
    switch self {
    case .absent: nil
    case .inline(let value): value.count
    case .separate(_, let valueBytes, _): valueBytes
    }
  }

  /// The digest of the old entry; `nil` if the key was absent.
  package func digest(of key: [UInt8], using hasher: inout SHA256) -> Digest? {
    switch self {
    case .absent: nil
    case .inline(let value): EntryDigest.of(key: key, value: value, using: &hasher)
    case .separate(let digest, _, _): digest
    }
  }

  /// The SHA-256 of a long piece or page, which its key contains. Such an entry can be saved without its bytes.
  /// - Returns: `nil` for all other entries.
  package static func valueDigest(inKeyOf entry: DigestRecord, using hasher: inout SHA256) -> Digest? {
    let key = entry.key
    guard entry.valueBytes > inlineBytes, key.count > Digest.byteCount else { return nil }
    let named = unsafe Digest(copying: key.span.extracting(last: Digest.byteCount).bytes)
    let digest = unsafe EntryDigest.of(
      key: key.span.bytes, valueDigest: named, valueBytes: entry.valueBytes, using: &hasher)
    return digest == entry.digest ? named : nil
  }

  package func encode() -> [UInt8] {
    switch self {
    case .absent: return [0]
    case .inline(let value): return [1] + value
    case .separate(let digest, let valueBytes, let layer):
      var bytes = [2] + digest.bytes
      bytes.append(littleEndian: UInt32(valueBytes))
      bytes.append(littleEndian: layer.rawValue)
      return bytes
    }
  }

  /// - Returns: `nil` unless `encode` produces exactly these bytes.
  package init?(decoding bytes: [UInt8]) {
    var reader = LittleEndianReader(bytes)
    switch reader.u8() {
    case 0 where reader.remaining == 0: self = .absent
    case 1 where reader.remaining <= Self.inlineBytes: self = .inline(Array(bytes.dropFirst()))
    case 2:
      guard let digest = reader.digest(), let length = reader.u32(), let layer = reader.u64(),
        reader.remaining == 0, Int(length) > Self.inlineBytes, Int(length) <= Limits.valueBytes
      else { return nil }
      self = .separate(digest, valueBytes: Int(length), layer: VersionNumber(layer))
    default: return nil
    }
  }
}

/// The keys of a history keyspace. Numbers are big-endian, so that keys sort by them.
///
///     0                                   `VersionState`
///     1 | version                         `VersionRecord`
///     2 | layer | key                     `UndoRecord` of a key that is shorter than a stem
///     2 | layer | stem                    the number of records under this stem, u64 LE
///     3 | layer | digest of stem | tail   `UndoRecord` of a longer key
///     4 | layer | entry digest            a long old value
///     5 | layer                           the total size of the layer's keys and old values, u64 LE; absent if 0
///     6 | tag                             the latest `TagMove`s of a tag; absent if it has never moved
///     7 | tag                             the `BatchRollout` of a channel
///     8                                   `ReleaseLedger`; absent if it is empty
///
/// These keys obey `Limits.keyBytes` like all others, so the longest user keys do not fit behind a prefix. Such a key is
/// split into a stem and a tail. The stem keeps its place in the layer's order, and its tails are in order too.
package enum HistoryKey {
  package static let state: [UInt8] = [0]
  package static let versions: [UInt8] = [1]
  package static let versionsEnd: [UInt8] = [2]
  package static let values: [UInt8] = [4]
  package static let valuesEnd: [UInt8] = [5]
  static let rollouts: [UInt8] = [7]
  static let rolloutsEnd: [UInt8] = [8]
  static let ledger: [UInt8] = [8]
  static let prefixBytes = 9
  package static let stemBytes = Limits.keyBytes - prefixBytes

  package static func version(_ number: VersionNumber) -> [UInt8] { prefix(1, number) }

  /// The prefix of a layer's short keys and stems.
  package static func layer(_ layer: VersionNumber) -> [UInt8] { prefix(2, layer) }

  /// The key of the undo record of a user's key.
  package static func record(of key: [UInt8], in layer: VersionNumber) -> [UInt8] {
    guard key.count >= stemBytes else { return self.layer(layer) + key }
    return tails(of: key, in: layer) + key[stemBytes...]
  }

  /// The key that counts the records with the stem of `key`; `nil` for a short key.
  static func stem(of key: [UInt8], in layer: VersionNumber) -> [UInt8]? {
    key.count >= stemBytes ? self.layer(layer) + key[..<stemBytes] : nil
  }

  /// The prefix of the records with the stem of `key`.
  static func tails(of key: [UInt8], in layer: VersionNumber) -> [UInt8] {
    var hasher = SHA256()
    return prefix(3, layer) + EntryDigest.of(key: Array(key[..<stemBytes]), value: [], using: &hasher).bytes
  }

  package static func value(_ digest: Digest, savedIn layer: VersionNumber) -> [UInt8] {
    prefix(4, layer) + digest.bytes
  }

  /// Whether a key has the form that `value` gives it.
  package static func isValue(_ key: RawSpan) -> Bool {
    unsafe key.byteCount == prefixBytes + Digest.byteCount && key.unsafeLoad(as: UInt8.self) == values[0]
  }

  /// Whether a key is that of a history's state, its ledger, a version, the moves of a tag or a rollout.
  package static func isMetadata(_ key: RawSpan, in keyspace: KeyspaceRecord) -> Bool {
    guard key.byteCount > 0 else { return false }
    let area: UInt8 = unsafe key.unsafeLoad(as: UInt8.self)
    return (area <= versions[0] || 6...ledger[0] ~= area) && keyspace.name.historyOwner != nil
  }

  /// The entry digest in a key that `value` has made; `nil` for all other keys.
  package static func digest(ofValueAt key: [UInt8]) -> Digest? {
    guard key.first == 4, key.count == prefixBytes + Digest.byteCount else { return nil }
    var reader = LittleEndianReader(Array(key[prefixBytes...]))
    return reader.digest()
  }

  package static func moves(of tag: VersionTag) -> [UInt8] { [6] + tag.description.utf8 }

  static func rollout(of tag: VersionTag) -> [UInt8] { rollouts + tag.description.utf8 }

  static func size(of layer: VersionNumber) -> [UInt8] { prefix(5, layer) }

  private static func prefix(_ area: UInt8, _ number: VersionNumber) -> [UInt8] {
    [area] + [UInt8](littleEndian: number.rawValue.byteSwapped)
  }
}
