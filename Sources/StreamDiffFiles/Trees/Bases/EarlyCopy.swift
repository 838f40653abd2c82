import Glibc
import StreamDiffCore
import Synchronization

/// Copies the source of a keyspace's first release while that is being scanned and sent. Releasing it ends the copying.
///
/// The copies get names only after the commit, and only if their originals still have the scanned times, so a failed or
/// killed release leaves nothing. That needs `O_TMPFILE` and `/proc`.
final class EarlyCopy: Sendable {
  private final class Cancellation: Sendable {
    let isSet: Atomic<Bool> = Atomic(false)
  }

  /// Each file that is not packed takes a descriptor. Further ones are copied after the commit.
  private static var maximumFiles: Int { min(1024, sysconf(Int32(_SC_OPEN_MAX)) / 4) }

  private let cancellation: Cancellation = Cancellation()
  private let task: Mutex<Task<UnnamedCopies?, Never>?> = Mutex(nil)

  deinit { cancel() }

  /// Has no effect after the first call.
  /// - Parameter directory: returns where to copy, or `nil` if the release will keep no first copy.
  func begin(
    copying found: [FoundEntry], in location: TreeLocation,
    to directory: @escaping @Sendable () async -> String?
  ) {
    task.withLock { [cancellation] task in
      guard task == nil else { return }
      task = Task {
        guard let directory = await directory() else { return nil }
        // The scan needs all of `FileThreads`.
        let thread = ReadPool(threads: 1, queued: 0)
        let copies = try? await thread.run {
          Self.copy(found, in: location, to: directory) { cancellation.isSet.load(ordering: .relaxed) }
        }
        await FileThreads.run { thread.stop() }
        return copies
      }
    }
  }

  func cancel() {
    cancellation.isSet.store(true, ordering: .relaxed)
    task.withLock { $0 }?.cancel()
  }

  /// Waits for the end of the copying.
  func result() async -> UnnamedCopies? {
    await withTaskCancellationHandler {
      await task.withLock { $0 }?.value
    } onCancel: {
      cancel()
    }
  }

  /// A failure leaves the remaining files to `KeptBase.update`.
  private static func copy(
    _ found: [FoundEntry], in location: TreeLocation, to directory: String, isCancelled: () -> Bool
  ) -> UnnamedCopies {
    var copies = UnnamedCopies(in: directory)
    guard let tree = try? RootedDirectory(opening: location) else { return copies }
    let small = found.filter { CopyPolicy.isPacked(fileOf: $0.bytes) }
    let large = found.filter { $0.bytes > 0 && !CopyPolicy.isPacked(fileOf: $0.bytes) }
    do {
      try copies.pack(small.map { ($0.path, $0.stamp) }, in: tree, isCancelled: isCancelled)
      for entry in large.sorted(by: { $0.bytes > $1.bytes }).prefix(maximumFiles) {
        try copies.copy(entry.path, entry.stamp, in: tree, isCancelled: isCancelled)
      }
    } catch {}
    return copies
  }
}
