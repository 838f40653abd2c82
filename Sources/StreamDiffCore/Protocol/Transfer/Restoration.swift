/// The paths that a server takes from a channel's version before a release is sent, because that version is closer to the source
/// than the newest one. Only their names travel. The comparison that follows brings what still differs.
package struct Restoration: Hashable, Sendable {
  /// What a comparison of the source with one version has found.
  package struct Difference: Sendable {
    /// For each path that differs, the bytes that a push would bring; 0 if it would delete the path.
    fileprivate var bytes: [[UInt8]: Int] = [:]
    /// The paths that the version lacks.
    fileprivate var added: Set<[UInt8]> = []
    /// For each path, the number of the version's entries that a push would delete.
    private var deletions: [[UInt8]: Int] = [:]
    /// For each file that the version has under another name, with or without an edit, that name.
    package var oldNames: [[UInt8]: [UInt8]] = [:]

    package init() {}

    package mutating func add(_ operations: [PlannedOperation]) {
      for operation in operations {
        let path = Array(ContentID.path(of: operation.key))
        guard case .put(let valueBytes) = operation.change else {
          bytes[path, default: 0] += 0
          deletions[path, default: 0] += 1
          continue
        }
        bytes[path, default: 0] += operation.key.count + valueBytes
        let isRecord = operation.key.count == path.count + 1
        if isRecord, operation.expectation == .absent { added.insert(path) }
      }
    }

    /// The replaced files that lose the most pieces.
    package func mostReduced(limit: Int) -> [[UInt8]] {
      let replaced = deletions.filter { replaces($0.key) }
      return replaced.sorted { $0.value > $1.value }.prefix(limit).map(\.key)
    }

    /// Whether the source has new content for a file that the version has, perhaps under another name.
    package func replaces(_ path: [UInt8]) -> Bool {
      oldNames[path] != nil || bytes[path, default: 0] > 0 && !added.contains(path)
    }
  }

  /// The paths at which the source equals the channel's version.
  package private(set) var unchanged: Set<[UInt8]> = []
  /// The large files that the source has edited since that version.
  package private(set) var edited: Set<[UInt8]> = []
  /// The large files that the source has renamed since that version, with their old names.
  package private(set) var oldNames: [[UInt8]: [UInt8]] = [:]
  /// The directories above all those paths that the source has changed or deleted. A file cannot be restored without them.
  package private(set) var directories: Set<[UInt8]> = []

  /// - Returns: `nil` if it would save too little.
  package init?(from baseline: Difference, over newest: Difference) {
    // New files take their content from these paths of the newest version, so nothing may overwrite them.
    let needed = Set(newest.oldNames.filter { baseline.bytes[$0.key] != nil }.values)
    var savedBytes = 0
    for (path, bytes) in newest.bytes where bytes > 0 && !needed.contains(path) {
      guard let remainingBytes = baseline.bytes[path] else {
        unchanged.insert(path)
        savedBytes += bytes
        continue
      }
      // Each of the other files costs a read of its old record.
      guard bytes >= PatchFootprint.leastBytes, newest.oldNames[path] == nil else { continue }
      if let oldName = baseline.oldNames[path], baseline.bytes[oldName] == 0, !needed.contains(oldName) {
        oldNames[path] = oldName
        savedBytes += bytes
      } else if baseline.added.contains(path) {
        continue
      } else if remainingBytes <= bytes / 2 {
        edited.insert(path)
        savedBytes += bytes - remainingBytes
      } else if newest.added.contains(path) {
        // Deltas may save much even if every piece has changed, as in a model, and they need an old version.
        edited.insert(path)
        savedBytes += bytes
      }
    }
    guard savedBytes >= PatchFootprint.leastBytes else { return nil }
    let parents = unchanged.union(edited).union(oldNames.values).lazy.flatMap { BytePath($0).parents }
    directories = Set(parents.filter { baseline.bytes[$0] != nil })
  }
}
