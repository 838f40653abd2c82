/// The paths that differ between two contents of a directory keyspace, and what a receiver must have at each of them for a
/// patch to change it.
package struct PatchFootprint: Sendable {
  package struct Entry: Hashable, Sendable {
    package var path: [UInt8]
    /// Identifies the old content of the path, without a file's mode and attributes; `nil` for a new path.
    package var before: UInt64?
    /// The size of the old file.
    package var oldBytes: Int
    package var isDeleted: Bool

    package init(path: [UInt8], before: UInt64?, oldBytes: Int = 0, isDeleted: Bool = false) {
      (self.path, self.before, self.oldBytes, self.isDeleted) = (path, before, oldBytes, isDeleted)
    }
  }

  /// A change of more paths travels as a whole patch or by comparison.
  package static let maximumEntries: Int = 1 << 17
  /// Old content below this size does not repay an encoding for a few receivers.
  package static let leastBytes: Int = 32 << 10

  /// In key order.
  package let entries: [Entry]

  package init(_ entries: [Entry]) { self.entries = entries }

  /// The footprint of several patches in a row. The first one that changes a path decides what the receiver must have.
  package init(chaining steps: [PatchFootprint]) {
    var seen: Set<[UInt8]> = []
    entries = steps.flatMap(\.entries).filter { seen.insert($0.path).inserted }
      .sorted { KeyOrder.precedes($0.path, $1.path) }
  }

  package var memory: Int { entries.reduce(0) { $0 + $1.path.count + 80 } }

  /// The bytes of old files that a patch without these paths could use.
  package func oldBytes(omitting omitted: Set<[UInt8]>) -> Int {
    entries.reduce(0) { $0 + (omitted.contains($1.path) ? 0 : $1.oldBytes) }
  }

  /// The paths that a patch must leave out for a receiver that has only the `held` entries.
  package func omissions(unlessHeld held: Set<Entry>) -> Set<[UInt8]> {
    Set(entries.lazy.filter { !held.contains($0) }.map(\.path))
  }

  /// The paths that a push leaves to the comparison. That includes new paths unless they may be renamed files, because the
  /// receiver may have their content under a name that the base lacks, or a part of it from an interrupted push.
  package func omissions(ofPushUnlessHeld held: Set<Entry>) -> Set<[UInt8]> {
    let mayRename = held.contains { $0.isDeleted && $0.oldBytes > 0 }
    return omissions(unlessHeld: mayRename ? held : held.filter { $0.before != nil })
  }
}
