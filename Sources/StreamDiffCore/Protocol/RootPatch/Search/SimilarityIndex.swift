/// Finds the places in a base that resemble some new bytes, even if every number among them has changed a little.
///
/// A *fingerprint* is a hash of every fourth byte of a window of 64 bytes, or of the highest bits of every fourth byte of 160.
/// In an array of numbers, some windows thus cover only the highest bytes, or only the signs. The content decides which windows
/// count, so old and new bytes select the same ones, about one in 256. The caller chooses the addresses of the base.
package struct SimilarityIndex: Sendable {
  private struct Entry {
    let fingerprint: UInt32
    let address: Int
  }

  /// They take 16 MiB, and half as much again while they are sorted.
  private static let maximumEntries: Int = 1 << 20
  /// The content whose fingerprints fit.
  static let coveredBytes: Int = maximumEntries / 8 * 7 * 256
  /// The places that one fingerprint yields.
  private static let maximumPlaces: Int = 4
  /// The least distance between two fingerprints of one kind and one lane. It bounds those of repetitive content.
  private static let leastDistance: Int = 256

  private var entries: [Entry] = []

  package init() {}

  /// Adds bytes of the base, as far as the index has space. Call `sort` before the next search.
  package mutating func add(_ bytes: RawSpan, at address: Int) {
    Self.forEachFingerprint(in: bytes) { fingerprint, offset in
      guard entries.count < Self.maximumEntries else { return }
      entries.append(Entry(fingerprint: fingerprint, address: address + offset))
    }
  }

  package mutating func sort() { entries.sort { $0.fingerprint < $1.fingerprint } }

  /// For each match of a fingerprint, the address that corresponds to the first of the bytes.
  func starts(for bytes: RawSpan) -> [Int] {
    var starts: [Int] = []
    Self.forEachFingerprint(in: bytes) { fingerprint, offset in
      let first = entries.partitioningIndex { $0.fingerprint >= fingerprint }
      for entry in entries[first...].prefix(Self.maximumPlaces) where entry.fingerprint == fingerprint {
        starts.append(entry.address - offset)
      }
    }
    return starts
  }

  /// The recent bytes at one of the four offsets within a word.
  private struct Lane {
    /// A gear hash, as in `FastCDC`, that forgets a byte after 16 more.
    var bytes: UInt64 = 0
    var signs: UInt64 = 0

    /// - Returns: whether a window that counts ends here.
    @inline(__always)
    mutating func take(_ byte: UInt8, gear: UInt64) -> Bool {
      bytes = bytes &<< 4 &+ gear
      signs = signs &<< 1 | UInt64(byte >> 7)
      return hasByteWindow || hasSignWindow
    }

    var hasByteWindow: Bool { bytes >> 55 == 0 }
    /// The pattern does not overlap itself, and text never has it.
    var hasSignWindow: Bool { signs & 0x1ff == 0b1_1101_0010 }
  }

  private static func forEachFingerprint(in bytes: RawSpan, _ visit: (UInt32, _ offset: Int) -> Void) {
    var next = [Int](repeating: 0, count: 8)
    func report(_ lane: Lane, at offset: Int) {
      let (kind, hash) = lane.hasByteWindow ? (0, lane.bytes) : (4, lane.signs & (1 << 40 - 1))
      guard offset >= max(kind == 0 ? 64 : 160, next[kind + offset % 4]) else { return }
      next[kind + offset % 4] = offset + leastDistance
      visit(UInt32((hash &* 0x9e37_79b9_7f4a_7c15) >> 32), offset)
    }
    unsafe bytes.withUnsafeBytes { bytes in
      unsafe FastCDC.gear.withUnsafeBufferPointer { gear in
        for first in 0..<4 {
          var (lane, offset) = (Lane(), first)
          while offset < bytes.count {
            let byte = unsafe bytes[offset]
            if unsafe lane.take(byte, gear: gear[Int(byte)]) { report(lane, at: offset) }
            offset &+= 4
          }
        }
      }
    }
  }
}
