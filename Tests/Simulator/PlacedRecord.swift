import StreamDiffCore
import StreamDiffStorage
import Synchronization

/// A digest record that names a pack. It is decoded here, so that checks do not rely on the code that they check
/// (`StoreKey` and `PackPlace` in StreamDiffStorage describe the format).
package struct PlacedRecord: Hashable, Sendable {
  /// A place follows the digest and the length of the value.
  static let placeStart = 36

  /// The key in the keyspace.
  package let key: [UInt8]
  /// The file name of the pack.
  package let pack: String
  /// Where the pack has the piece.
  package let range: Range<Int>

  struct Place: Hashable {
    let pack: String
    let range: Range<Int>
  }

  var place: Place { Place(pack: pack, range: range) }
  /// Whether it belongs to a history.
  var isOld: Bool { HistoryKey.digest(ofValueAt: key) != nil }

  static func name(ofPack number: Int) -> String { String(String(1_000_000 + number).dropFirst()) + ".pack" }

  fileprivate init?(_ record: MemoryTable.Record) {
    guard record.value.count > Self.placeStart else { return nil }
    func field(_ index: Int) -> Int {
      record.value[(Self.placeStart + 4 * index)...].prefix(4).reversed().reduce(0) { $0 << 8 | Int($1) }
    }
    key = Array(record.key.dropFirst(5))
    pack = Self.name(ofPack: field(0))
    range = field(1)..<field(1) + field(2)
  }
}

extension VirtualDisk {
  /// The file names of the packs in a directory, oldest first.
  package func packs(in directory: String) -> [String] {
    ((try? list(directory)) ?? []).filter { $0.hasSuffix(".pack") }
  }

  /// The records with a place that the state in `directory` has now, flushed or not.
  package func placedRecords(in directory: String) -> [PlacedRecord] {
    guard let table = image(in: directory)?.current().state.withLock({ $0.durable }) else { return [] }
    var records: [PlacedRecord] = []
    var position = table.position(of: [2])
    while let record = table[position], record.key[0] == 2 {
      if let placed = PlacedRecord(record) { records.append(placed) }
      position = table.position(after: position)
    }
    return records
  }

  /// Flips one bit within a range of a file, under all of the file's names.
  package func rot(_ path: String, within range: Range<Int>, using random: inout SeededRandom) {
    let (offset, bit) = (range.lowerBound + random.below(range.count), UInt8(1) << random.below(8))
    mutate(path) { $0[offset] ^= bit }
  }
}
