package import StreamDiffCore
package import StreamDiffSync
import Synchronization

/// Downloads immutable objects and their ranges, and fetches only what earlier downloads have not saved.
package final class Downloader: Sendable {
  /// A smaller download is not worth a file.
  private static let leastSavedBytes: Int = 16 << 10

  private let store: any ObjectStore
  private let savedDownloads: Mutex<SavedDownloads?> = Mutex(nil)
  private let ignoresRanges: Atomic<Bool> = Atomic(false)
  /// The objects that are being fetched entirely for one of their ranges.
  private let busy: AsyncCondition<Set<Digest>> = AsyncCondition([])

  package init(_ store: any ObjectStore) { self.store = store }

  /// With `nil`, a download continues only within one call of `fetch`.
  package var saved: SavedDownloads? {
    get { savedDownloads.withLock { $0 } }
    set { savedDownloads.withLock { $0 = newValue } }
  }

  /// Keeps what is saved of an object beyond the limits, because every round needs all of it.
  package func pin(_ object: Digest) { saved?.pin(object) }

  /// - Parameters:
  ///   - range: `nil` for the entire object.
  ///   - check: throws `RepositoryError` for wrong bytes. If they were spliced, the download starts afresh, once.
  package func fetch<Value>(
    _ object: ObjectReference, range: Range<Int>? = nil, check: ([UInt8]) async throws -> Value
  ) async throws -> Value {
    var mayRepeat = true
    while true {
      let isWorthSaving = (range?.count ?? object.bytes) >= Self.leastSavedBytes
      let readsAll = range != nil && self.saved != nil && ignoresRanges.load(ordering: .relaxed)
      let saved = isWorthSaving || readsAll ? self.saved : nil
      let download = Download(object.name, range: range ?? 0..<object.bytes, isWhole: range == nil) {
        saved?.add($0, at: $1, of: object.digest, size: object.bytes)
      }
      do {
        if readsAll { try await busy.waitUnlessCancelled { $0.insert(object.digest).inserted ? () : nil } }
        defer { if readsAll { busy.update { _ = $0.remove(object.digest) } } }
        try await complete(download, of: object, from: saved, readsAll: readsAll)
        return try await check(download.bytes)
      } catch  where Self.concernsContent(error) {
        if let saved { try await CodecThreads.pool.run { saved.discard(object.digest) } }
        guard download.isSpliced, exchange(&mayRepeat, with: false) else { throw error }
      }
    }
  }

  /// - Parameter readsAll: the server ignores `Range`, so one response has to serve the object's other ranges too.
  private func complete(
    _ download: Download, of object: ObjectReference, from saved: SavedDownloads?, readsAll: Bool
  ) async throws {
    while !download.isComplete {
      var end = download.range.upperBound
      if let saved {
        end = try await CodecThreads.pool.run {
          saved.read(download.position..<download.range.upperBound, of: object.digest, download.restore)
        }
        if download.isComplete { return }
      }
      try await store.advance(download, to: readsAll ? object.bytes : end)
      if let wasIgnored = download.wasRangeIgnored { ignoresRanges.store(wasIgnored, ordering: .relaxed) }
      // The object is too short, and fails its check.
      if download.position < end { return }
    }
  }

  private static func concernsContent(_ error: any Error) -> Bool {
    guard let error = error as? ObjectStoreError else { return error is RepositoryError }
    return [.truncated, .tooLarge, .failed].contains(error.code)
  }
}
