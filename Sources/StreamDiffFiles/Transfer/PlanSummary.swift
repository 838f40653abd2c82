package import StreamDiffCore
import Synchronization

/// Counts the planned operations of a session as a user does: files and links, or lines. The pieces of a file
/// count with its record; directories do not count. Can be used from any thread.
package final class PlanSummary: Differences {
  /// Number of names that are kept for listing.
  package static let listed = 1000

  private struct State {
    /// A hash of each changed name, so that a key planned again after an interruption counts once.
    var changed: Set<Int> = []
    var deleted: Set<Int> = []
    var isFull = true
    var isEmpty = true
    var keys: [[UInt8]] = []
    var comparedAt: [LogIndex] = []
    /// Whether each changed name is deleted; only with `listsChanges`.
    var changes: [[UInt8]: Bool] = [:]
    /// A hash of each change that `firstSent` has returned.
    var sent: Set<Int> = []
    /// A hash of the path of each file that the receiver has in another version.
    var replaced: Set<Int> = []
    /// The planned bytes of each file, by the hash of its path. Its record may come before or after them.
    var fileBytes: [Int: UInt64] = [:]
    /// The planned bytes of the values that replace others in a plain keyspace.
    var replacedValueBytes: UInt64 = 0
  }

  private let kind: KeyspaceKind
  private let listsChanges: Bool
  private let state = Mutex(State())

  /// - Parameter listsChanges: keeps all names for `changes`.
  init(_ kind: KeyspaceKind, listsChanges: Bool = false) {
    self.kind = kind
    self.listsChanges = listsChanges
  }

  package func add(_ operations: [PlannedOperation]) {
    state.withLock { state in
      countBytes(of: operations, in: &state)
      for operation in operations {
        state.isEmpty = false
        if operation.change == .delete || operation.expectation != .absent { state.isFull = false }
        guard let name = name(of: operation.key) else { continue }
        if !isDirectory(name) {
          let hash = name.hashValue
          state.changed.insert(hash)
          if operation.change == .delete { state.deleted.insert(hash) }
          if listsChanges { state.changes[name] = operation.change == .delete }
        }
        if state.keys.count < Self.listed { state.keys.append(name) }
      }
    }
  }

  private func countBytes(of operations: [PlannedOperation], in state: inout State) {
    var last: (path: ArraySlice<UInt8>, hash: Int)?
    for operation in operations {
      guard case .put(let bytes) = operation.change else { continue }
      guard kind == .directory else {
        if operation.expectation != .absent { state.replacedValueBytes += UInt64(bytes) }
        continue
      }
      let path = DirectoryKey.path(of: operation.key)
      let hash = if let last, last.path == path { last.hash } else { Array(path).hashValue }
      last = (path, hash)
      if !DirectoryKey.isRecord(operation.key) {
        state.fileBytes[hash, default: 0] += UInt64(bytes)
      } else if operation.expectation != .absent {
        state.replaced.insert(hash)
      }
    }
  }

  /// The planned bytes of files and values of which the receiver has another version.
  var replacedBytes: UInt64 {
    state.withLock { state in
      state.replaced.reduce(state.replacedValueBytes) { $0 + (state.fileBytes[$1] ?? 0) }
    }
  }

  /// The planned bytes of all files.
  var fileBytes: UInt64 { state.withLock { $0.fileBytes.values.reduce(0, +) } }

  /// The planned bytes of a file.
  func bytes(of path: [UInt8]) -> UInt64 { state.withLock { $0.fileBytes[path.hashValue] ?? 0 } }

  /// Whether the plan changes a file of which the receiver has another version.
  func replaces(_ path: [UInt8]) -> Bool { state.withLock { $0.replaced.contains(path.hashValue) } }

  /// The planned bytes of a file; 0 unless the receiver has another version of it.
  func replacedBytes(of path: [UInt8]) -> UInt64 {
    let hash = path.hashValue
    return state.withLock { $0.replaced.contains(hash) ? $0.fileBytes[hash] ?? 0 : 0 }
  }

  /// The changes among operations that are about to be sent. It leaves out those that an earlier connection has sent, and the
  /// spare names of renames, which were never planned.
  func firstSent(_ operations: [PlannedOperation]) -> [PullResult.Change] {
    state.withLock { state in
      operations.compactMap { operation in
        guard let name = name(of: operation.key) else { return nil }
        let hash = name.hashValue
        let isDeletion = operation.change == .delete
        guard state.changed.contains(hash), state.sent.insert(isDeletion ? ~hash : hash).inserted else {
          return nil
        }
        return PullResult.Change(path: name, isDeletion: isDeletion)
      }
    }
  }

  /// The changed files and links, or lines, in key order.
  var changes: [PullResult.Change] {
    state.withLock { $0.changes }.map { PullResult.Change(path: $0.key, isDeletion: $0.value) }
      .inKeyOrder(by: \.path)
  }

  func compares(at index: LogIndex) { state.withLock { $0.comparedAt.append(index) } }

  /// The receiver's log index at each comparison.
  var comparedAt: [LogIndex] { state.withLock { $0.comparedAt } }

  /// Number of changed files and links, or lines.
  var changed: Int { state.withLock { $0.changed.count } }

  /// How many of the changed ones are deleted.
  var deleted: Int { state.withLock { $0.deleted.count } }

  /// Whether something was planned and the receiver had none of it.
  var isFull: Bool { state.withLock { $0.isFull && !$0.isEmpty } }

  /// Whether nothing was planned.
  var isEmpty: Bool { state.withLock { $0.isEmpty } }

  /// The first planned names, at most `listed`.
  var keys: [[UInt8]] { state.withLock { $0.keys } }

  /// Forgets planned deletions, which come last and were not sent, and what is not sent any more.
  func beginAgain(without names: [[UInt8]]) {
    state.withLock { state in
      state.changed.subtract(state.deleted)
      state.deleted = []
      for name in names { state.changed.remove(name.hashValue) }
    }
  }

  /// The path of a file's record, or the key of a line; `nil` for pieces of a file.
  func name(of key: [UInt8]) -> [UInt8]? {
    kind == .plain ? key : DirectoryListing.path(ofRecord: key)
  }

  private func isDirectory(_ name: [UInt8]) -> Bool { kind == .directory && name.last == UInt8(ascii: "/") }
}
