/// What a key holds in a version that a backup stores as its difference from another one.
///
///     key length u16 LE | value length u32 LE, or all ones if the key is absent | key | value
package struct VersionChange: Hashable, Sendable {
  /// The size of the two lengths.
  package static let headBytes = 6
  private static let absent = UInt32.max

  package let key: [UInt8]
  /// `nil` if the version lacks the key.
  package let value: [UInt8]?

  package init(key: [UInt8], value: [UInt8]?) { (self.key, self.value) = (key, value) }

  package func append(to bytes: inout [UInt8]) {
    bytes.append(littleEndian: UInt16(key.count))
    bytes.append(littleEndian: value.map { UInt32($0.count) } ?? Self.absent)
    bytes += key
    bytes += value ?? []
  }

  /// - Returns: `nil` unless the bytes are a sequence of valid changes.
  package static func list(decoding bytes: [UInt8]) -> [VersionChange]? {
    var reader = LittleEndianReader(bytes)
    var changes: [VersionChange] = []
    while reader.remaining > 0 {
      guard let keyBytes = reader.u16().map({ Int($0) }), 1...Limits.keyBytes ~= keyBytes,
        let valueBytes = reader.u32(), valueBytes == absent || Int(valueBytes) <= Limits.valueBytes,
        let key = reader.take(keyBytes), let value = reader.take(valueBytes == absent ? 0 : Int(valueBytes))
      else { return nil }
      changes.append(VersionChange(key: Array(key), value: valueBytes == absent ? nil : Array(value)))
    }
    return changes
  }

  package func digested(using hasher: inout SHA256) -> DigestChange {
    guard let value else { return DigestChange(key: key, record: nil) }
    let digest: Digest = EntryDigest.of(key: key, value: value, using: &hasher)
    return DigestChange(key: key, record: DigestRecord(key: key, digest: digest, valueBytes: value.count))
  }
}

/// A `VersionChange` with the digest of the entry in place of its value.
package struct DigestChange: Hashable, Sendable {
  package let key: [UInt8]
  /// `nil` if the version lacks the key.
  package let record: DigestRecord?

  package init(key: [UInt8], record: DigestRecord?) { (self.key, self.record) = (key, record) }

  /// The change whose value is `entry digest | length of the value u32 LE`.
  package var encoded: VersionChange {
    VersionChange(
      key: key, value: record.map { $0.digest.bytes + [UInt8](littleEndian: UInt32($0.valueBytes)) })
  }

  package init?(decoding change: VersionChange) {
    guard let value = change.value else {
      self.init(key: change.key, record: nil)
      return
    }
    var reader = LittleEndianReader(value)
    guard let digest = reader.digest(), let length = reader.u32().map({ Int($0) }), reader.remaining == 0,
      length <= Limits.valueBytes
    else { return nil }
    self.init(key: change.key, record: DigestRecord(key: change.key, digest: digest, valueBytes: length))
  }
}
