import Synchronization

/// The files that the scans of a pull read: those in its record, and those that the keyspace has. All others are the user's,
/// and may be large or busy.
///
/// The pull learns the keyspace's paths from its plan. If that names a file which the scan has left closed, the pull widens the
/// scope and scans again, before its first change.
final class ReadScope: Sendable {
  /// The hashes of the paths; `nil` while the record cannot tell, so that scans read everything.
  private let paths: Mutex<Set<UInt64>?> = Mutex(nil)
  private let isWidened: Atomic<Bool> = Atomic(false)

  /// Reads the record, unless an earlier round has.
  func load(_ read: () -> Set<UInt64>?) {
    paths.withLock { if $0 == nil { $0 = read() } }
  }

  func includes(_ path: [UInt8]) -> Bool {
    paths.withLock { $0?.contains(pathHash(path)) ?? true } || SpareName.isName(of: path)
  }

  func update(adding added: some Sequence<[UInt8]>, removing removed: Set<[UInt8]> = []) {
    let (new, gone) = (added.map(pathHash), removed.map(pathHash))
    paths.withLock {
      $0?.formUnion(new)
      $0?.subtract(gone)
    }
  }

  func widen(by wanted: [[UInt8]]) {
    update(adding: wanted)
    isWidened.store(true, ordering: .relaxed)
  }

  /// Whether `widen` was called since the last call.
  func needsAnotherScan() -> Bool { isWidened.exchange(false, ordering: .relaxed) }
}
