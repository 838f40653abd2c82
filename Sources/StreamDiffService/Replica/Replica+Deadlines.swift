import StreamDiffCore
import StreamDiffStorage

extension Replica {
  var hasHadDeadlines: Bool { store.keyspaces.contains { $0.name.deadlinesOwner != nil } }

  /// Reads a value together with its deadline from memory. Unlike a view, this waits for no commit.
  /// - Returns: `nil` if the caller needs a view: the disk must be read, or a commit has interfered.
  func cachedEntry(_ key: [UInt8], in name: KeyspaceName) throws -> (
    read: ReadResult, deadline: KeyDeadline?
  )? {
    let deadlines = name.deadlines
    let start = store.appliedIndex
    guard store.keyspace(named: deadlines) != nil else { return nil }
    let before = try store.get(key, in: deadlines, blocking: false)
    let read = try get(key, in: name, blocking: false)
    // With an unchanged index, at most one commit overlaps these reads. Equal deadlines on both sides of the value then
    // belong to it, whether it is the old or the new one.
    guard try store.get(key, in: deadlines, blocking: false) == before, store.appliedIndex == start else {
      return nil
    }
    switch before {
    case .absent: return (read, nil)
    case .found(let bytes, _): return KeyDeadline(bytes: bytes).map { (read, $0) }
    case .wouldBlock: return nil
    }
  }
}
