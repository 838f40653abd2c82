import Synchronization

/// Looks for `TimestampBytecode` in the scans of a push, and warns of it once.
///
/// The warning waits for the end of a transfer. It does not apply to an archive, which keeps times, and only the transfer
/// shows whether the keyspace is one.
final class BytecodeCheck: Sendable {
  private struct State {
    var example: [UInt8]?
    var hasWarned = false
  }

  private let state = Mutex(State())

  /// Reads the headers of the bytecode that a walk has found. Blocks.
  func examine(_ found: [FoundEntry], in location: TreeLocation) {
    let earlier = state.withLock { $0 }
    guard !earlier.hasWarned else { return }
    let files = found.filter { $0.kind == .file && TimestampBytecode.isCacheFile($0.path) }
    var paths = TimestampBytecode.sample(of: files, modified: \.stamp.modified).map(\.path)
    // A follower's walk finds only what has changed since the earlier one.
    if let example = earlier.example { paths.append(example) }
    guard !paths.isEmpty, let tree = try? RootedDirectory(opening: location) else { return }
    let example = paths.first { TimestampBytecode.matches(header: Self.header(of: $0, in: tree)) }
    state.withLock { $0.example = example }
  }

  func warn(_ observer: any TransferObserver) {
    let example: [UInt8]? = state.withLock { state in
      guard let example = state.example.take() else { return nil }
      state.hasWarned = true
      return example
    }
    if let example { observer.warn(TimestampBytecode.warning(example: example)) }
  }

  /// - Returns: nothing for a file that cannot be read, which is not sent either.
  private static func header(of path: [UInt8], in tree: RootedDirectory) -> [UInt8] {
    (try? tree.file(path).bytes(at: 0, count: TimestampBytecode.headerBytes)) ?? []
  }
}
