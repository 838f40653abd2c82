/// How far a scrub has read.
package struct ScrubPosition: Hashable, Sendable {
  package let keyspace: KeyspaceName
  /// The next key of that keyspace; `nil` after its last.
  package let next: [UInt8]?
  /// The bytes of keys and values that the pass has read before this position.
  package let bytes: Int

  package init(keyspace: KeyspaceName, next: [UInt8]?, bytes: Int) {
    self.keyspace = keyspace
    self.next = next
    self.bytes = bytes
  }
}

/// What the background scrub saves, so that the next process continues its pass.
package struct ScrubCheckpoint: Hashable, Sendable {
  /// The time of day at which the pass began.
  package let began: KeyDeadline
  /// The time of day at which the last complete pass ended.
  package let lastCompleted: KeyDeadline?
  /// `nil` between two passes.
  package let position: ScrubPosition?

  package init(began: KeyDeadline, lastCompleted: KeyDeadline?, position: ScrubPosition?) {
    self.began = began
    self.lastCompleted = lastCompleted
    self.position = position
  }
}

/// A checkpoint as one line of text:
///
///     scrub 1 BEGAN never|COMPLETED [BYTES KEYSPACE end|KEY] CHECKSUM
///
/// Times are Unix milliseconds. KEY has each byte in hexadecimal after a colon. CHECKSUM is the CRC32C, in hexadecimal, of what
/// precedes the last space.
extension ScrubCheckpoint {
  package static let maximumBytes: Int = 1 << 16
  /// Leaves a pass enough range to add to the count.
  private static let byteCounts: ClosedRange<Int> = 0...(Int.max / 2)

  package func encode() -> [UInt8] {
    let completed = lastCompleted.map { "\($0.unixMilliseconds)" } ?? "never"
    var line = "scrub 1 \(began.unixMilliseconds) \(completed)"
    if let position {
      let key = position.next?.map { ":" + String($0, radix: 16) }.joined() ?? "end"
      line += " \(position.bytes) \(position.keyspace) \(key)"
    }
    return line.addingChecksum()
  }

  /// - Returns: `nil` unless the bytes are exactly what `encode` writes.
  package init?(decoding bytes: [UInt8]) {
    let words = String(decoding: bytes, as: UTF8.self).split(separator: " ", omittingEmptySubsequences: false)
    guard words.count >= 5, let began = Self.time(words[2]) else { return nil }
    let position = Self.position(Array(words.dropFirst(4).dropLast()))
    self.init(began: began, lastCompleted: Self.time(words[3]), position: position)
    guard encode() == bytes else { return nil }
  }

  private static func time(_ word: Substring) -> KeyDeadline? {
    UInt64(word).flatMap(KeyDeadline.init(unixMilliseconds:))
  }

  private static func position(_ words: [Substring]) -> ScrubPosition? {
    guard words.count == 3, let bytes = Int(words[0]), byteCounts.contains(bytes),
      let keyspace = KeyspaceName(stored: String(words[1]))
    else { return nil }
    let key = words[2].split(separator: ":").compactMap { UInt8($0, radix: 16) }
    return ScrubPosition(keyspace: keyspace, next: words[2] == "end" ? nil : key, bytes: bytes)
  }
}
