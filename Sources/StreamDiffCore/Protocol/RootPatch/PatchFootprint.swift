/// The paths that differ between two contents of a directory keyspace, and what a receiver must have at each of them for a
/// patch to change it. A large change also lists the files that stay and in which the encoder may find moved content.
///
/// A receiver that matches all entries can use the whole patch, whatever else it holds. Any other gets a partial patch.
/// If that does not lead to the sender's root, a comparison feeds the deletion guard, and a second one fetches the
/// rest.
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
  /// The largest files that stay are searched, up to this number.
  package static let maximumUnchanged: Int = 1024

  /// In key order.
  package let entries: [Entry]
  /// Files that the patch leaves as they are, and may read.
  package var unchanged: [Entry] = []

  package init(_ entries: [Entry]) { self.entries = entries }

  /// The footprint of several patches in a row. The first one that changes a path decides what the receiver must have.
  package init(chaining steps: [PatchFootprint]) {
    var seen: Set<[UInt8]> = []
    entries = steps.flatMap(\.entries).filter { seen.insert($0.path).inserted }
      .sorted { KeyOrder.precedes($0.path, $1.path) }
    unchanged = steps.flatMap(\.unchanged).filter { seen.insert($0.path).inserted }
  }

  /// The footprint without the paths that a receiver excludes.
  package func removing(where isExcluded: ([UInt8]) -> Bool) -> PatchFootprint {
    var footprint = PatchFootprint(entries.filter { !isExcluded($0.path) })
    footprint.unchanged = unchanged.filter { !isExcluded($0.path) }
    return footprint
  }

  package var memory: Int { (entries + unchanged).reduce(0) { $0 + $1.path.count + 80 } }

  /// The bytes of changed and deleted files that a patch without these paths could use.
  package func oldBytes(omitting omitted: Set<[UInt8]>) -> Int {
    entries.reduce(0) { $0 + (omitted.contains($1.path) ? 0 : $1.oldBytes) }
  }

  /// Whether a patch without these paths has enough old content, changed or not, to repay an encoding for a few receivers.
  package func hasBase(omitting omitted: Set<[UInt8]>) -> Bool {
    oldBytes(omitting: omitted) >= Self.leastBytes || unchanged.contains { !omitted.contains($0.path) }
  }

  /// The paths that a patch must leave out for a receiver that has only the `held` entries.
  package func omissions(unlessHeld held: Set<Entry>) -> Set<[UInt8]> {
    Set((entries + unchanged).lazy.filter { !held.contains($0) }.map(\.path))
  }

  /// The paths that a push leaves to the comparison. That includes new paths unless they may be renamed files or resemble
  /// files that stay, because the receiver may have their content under a name that the base lacks, or a part of it from an
  /// interrupted push.
  /// - Parameter resembles: whether the new files resemble those that stay. It gets the paths to leave out of that test.
  package func omissions(
    ofPushUnlessHeld held: Set<Entry>, resembles: (_ omitted: Set<[UInt8]>) throws -> Bool = { _ in false }
  ) rethrows -> Set<[UInt8]> {
    let (new, kept) = (held.filter { $0.before == nil }, held.intersection(unchanged))
    let patchesNew =
      try held.contains { $0.isDeleted && $0.oldBytes > 0 }
      || !new.isEmpty && !kept.isEmpty && resembles(omissions(unlessHeld: new.union(kept)))
    return omissions(unlessHeld: patchesNew ? held : held.subtracting(new))
  }

  /// The ways in which a patch can leave out paths for a receiver. More receivers share the first. The second serves if the
  /// first turns out to read one of its paths.
  /// - Parameter lacking: the paths at which the receiver has something else.
  package func omissions(excluding isExcluded: ([UInt8]) -> Bool, lacking: Set<[UInt8]> = [])
    -> (shared: Set<[UInt8]>, own: Set<[UInt8]>)
  {
    let changed = Set(entries.lazy.map(\.path)).filter { isExcluded($0) || lacking.contains($0) }
    let kept = unchanged.map(\.path)
    let excluded = changed.union(kept.filter(isExcluded))
    return (changed.isEmpty ? [] : excluded, excluded.union(lacking.intersection(kept)))
  }
}
