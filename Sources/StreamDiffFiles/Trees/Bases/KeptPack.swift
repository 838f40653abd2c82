import Glibc
import StreamDiffCore

/// One file of a `KeptBase` that holds many small contents. It never changes, so copies can share it.
///
///     contents | for each: its name in the copy, 64 bytes | offset u64 | size u32 | number of contents u32
struct KeptPack {
  struct Place: Sendable {
    let offset: UInt64
    let size: UInt64
  }

  private static let prefix: [UInt8] = Array("pack-".utf8)
  private static let nameBytes: Int = 2 * Digest.byteCount
  private static let rowBytes: Int = nameBytes + 12
  private static let maximumRows: Int = 1 << 22

  let name: [UInt8]
  /// By the names that the contents would have as files.
  let places: [[UInt8]: Place]
  /// The size of all contents, with those that `places` lacks.
  let bytes: UInt64

  init(places: [[UInt8]: Place], bytes: UInt64) {
    name = Self.prefix + String(UInt64.random(in: 0 ... .max), radix: 16).utf8
    self.places = places
    self.bytes = bytes
  }

  /// The readable packs of a copy. Blocks.
  static func all(among names: [[UInt8]], in directory: OpenFile) -> [KeptPack] {
    names.filter { $0.starts(with: prefix) }.compactMap { KeptPack(reading: $0, in: directory) }
  }

  private init?(reading name: [UInt8], in directory: OpenFile) {
    guard let file = directory.openEntry(name[...], O_RDONLY | O_NOFOLLOW | O_NONBLOCK),
      let size = try? file.status(path: "").st_size
    else { return nil }
    func tail(_ count: Int) -> LittleEndianReader {
      let bytes = count <= size ? try? file.bytes(at: UInt64(size - count), count: count) : nil
      return LittleEndianReader(bytes ?? [])
    }
    var end = tail(4)
    guard let count = end.u32().map({ Int($0) }), 1...Self.maximumRows ~= count else { return nil }
    let tableBytes: Int = count * Self.rowBytes + 4
    var table = tail(tableBytes)
    var places: [[UInt8]: Place] = [:]
    for _ in 0..<count {
      guard let key = table.take(Self.nameBytes), let offset = table.u64(), let length = table.u32(),
        offset <= size
      else { return nil }
      places[Array(key)] = Place(offset: offset, size: UInt64(length))
    }
    self.name = name
    self.places = places
    bytes = UInt64(size - tableBytes)
  }

  /// What follows the contents.
  var table: [UInt8] {
    var table: [UInt8] = []
    table.reserveCapacity(places.count * Self.rowBytes + 4)
    for (name, place) in places {
      table += name
      table.append(littleEndian: place.offset)
      table.append(littleEndian: UInt32(place.size))
    }
    table.append(littleEndian: UInt32(places.count))
    return table
  }

  /// Takes its contents out of `wanted`, if it has little else and `install` succeeds.
  /// - Returns: whether it has done so.
  func supplies(_ wanted: inout [[UInt8]: DirectoryEntry], after install: () -> Bool = { true }) -> Bool {
    let used = places.filter { wanted[$0.key]?.file?.size == $0.value.size }
    let usedBytes: UInt64 = used.values.reduce(0) { $0 + $1.size }
    guard CopyPolicy.isWorthKeepingPack(of: bytes, usedBytes: usedBytes), install() else { return false }
    for name in used.keys { wanted[name] = nil }
    return true
  }
}
