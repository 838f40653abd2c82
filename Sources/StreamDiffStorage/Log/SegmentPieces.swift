/// Which packs the segments of a log name, and how many bytes of pieces their entries have there. A truncated entry counts
/// until its segment is dropped, so no restart can find an entry without its pack.
struct SegmentPieces {
  private struct Segment {
    var packs: Set<UInt32> = []
    /// For each record with places: its first sector, and the bytes of pieces up to and including it.
    var totals: [(sector: UInt32, bytes: UInt64)] = []
  }

  private var segments: [UInt64: Segment] = [:]
  /// The highest pack that a segment has named.
  private(set) var lastPack: UInt32 = 0

  var packs: Set<UInt32> { segments.values.reduce(into: []) { $0.formUnion($1.packs) } }
  var totalBytes: UInt64 { segments.keys.reduce(0) { $0 + bytes(in: $1) } }

  func bytes(in generation: UInt64) -> UInt64 { segments[generation]?.totals.last?.bytes ?? 0 }

  /// The bytes of pieces in all records before a sector of a segment.
  func bytes(before sector: UInt32, in generation: UInt64) -> UInt64 {
    let earlier: UInt64 = segments.keys.reduce(0) { $0 + ($1 < generation ? bytes(in: $1) : 0) }
    return earlier + total(before: sector, in: generation)
  }

  func bytes(of record: RecordExtent, in generation: UInt64) -> UInt64 {
    total(before: record.sector + 1, in: generation) - total(before: record.sector, in: generation)
  }

  /// Counts one entry. Entries come in the order of the log.
  mutating func add(bytes count: Int, in pack: UInt32, at record: RecordExtent, of generation: UInt64) {
    let total: UInt64 = bytes(in: generation) + UInt64(count)
    segments[generation, default: Segment()].packs.insert(pack)
    segments[generation]?.totals.append((record.sector, total))
    lastPack = max(lastPack, pack)
  }

  mutating func drop(_ generation: UInt64) { segments[generation] = nil }

  private func total(before sector: UInt32, in generation: UInt64) -> UInt64 {
    segments[generation]?.totals.last { $0.sector < sector }?.bytes ?? 0
  }
}
