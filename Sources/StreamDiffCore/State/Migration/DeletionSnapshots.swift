/// Decides when a migration takes a snapshot before it copies direct deletions, and which of them stay out of rotation.
package struct DeletionSnapshots: Sendable {
  package struct Held: Hashable, Sendable {
    package let index: LogIndex
    /// The number of keys that the keyspace had.
    package let entries: Int
  }

  /// A deletion after a pause of this length begins a new run.
  private static let pause = Duration.seconds(10)
  /// A run that goes on gets further snapshots, which have the keys that were written meanwhile.
  private static let period = Duration.seconds(60)

  /// At most four, the oldest first: the start of the present run, the one with the most keys, and the two newest.
  package private(set) var held: [Held] = []
  private var runStart: LogIndex?
  private var lastDeletion: Duration?
  private var lastSnapshot = Duration.zero

  package init() {}

  /// Reports direct deletions that are about to be copied.
  /// - Parameter entries: the number of keys before them.
  /// - Returns: whether a snapshot must be taken first.
  package mutating func isDue(entries: Int, now: Duration) -> Bool {
    if lastDeletion.map({ now - $0 >= Self.pause }) ?? true { runStart = nil }
    lastDeletion = now
    let largest = held.map(\.entries).max() ?? 0
    return runStart == nil || now - lastSnapshot >= Self.period || entries - largest > max(10, largest / 10)
  }

  package mutating func took(_ index: LogIndex, entries: Int, now: Duration) {
    runStart = runStart ?? index
    lastSnapshot = now
    held.append(Held(index: index, entries: entries))
    let largest = held.max { ($0.entries, $0.index) < ($1.entries, $1.index) }
    held = held.dropLast(2).filter { $0 == largest || $0.index == runStart } + held.suffix(2)
  }
}

/// For each held snapshot: `index u64 LE | entries u64 LE`. A new leader begins a new run.
extension DeletionSnapshots {
  package func encode() -> [UInt8] {
    held.flatMap { [UInt8](littleEndian: $0.index.rawValue) + [UInt8](littleEndian: UInt64($0.entries)) }
  }

  /// Reads the complete records at the start of `bytes`.
  package init(decoding bytes: [UInt8]) {
    var reader = LittleEndianReader(bytes)
    while let index = reader.u64(), index <= LogIndex.maximum.rawValue,
      let entries = reader.u64().flatMap({ Int(exactly: $0) })
    {
      held.append(Held(index: LogIndex(index), entries: entries))
    }
  }
}
