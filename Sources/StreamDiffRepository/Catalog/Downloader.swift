package import StreamDiffCore
package import StreamDiffFiles
import Synchronization

/// Downloads immutable objects and their ranges, and fetches only what earlier downloads have not saved.
///
/// If bytes from a web server, from several responses or from a file fail their SHA-256, they are fetched once more,
/// and only a second failure counts as damage. That request has `no-cache`, and for a web server also the query
/// `?fresh=MINUTE`, because many caches ignore the header.
package final class Downloader: Sendable {
  /// A smaller download is not worth a file.
  private static let leastSavedBytes: Int = 16 << 10

  private let store: any ObjectStore
  private let savedDownloads: Mutex<SavedDownloads?> = Mutex(nil)
  private let ignoresRanges: Atomic<Bool> = Atomic(false)
  /// The objects that are being fetched entirely for one of their ranges.
  private let busy: AsyncCondition<Set<Digest>> = AsyncCondition([])

  /// The objects whose damage in a cache has had its warning.
  private let reported: Mutex<Set<Digest>> = Mutex([])
  private let warn: @Sendable (String) -> Void

  package init(_ store: any ObjectStore, warn: @escaping @Sendable (String) -> Void = { _ in }) {
    self.store = store
    self.warn = warn
  }

  /// With `nil`, a download continues only within one call of `fetch`.
  package var saved: SavedDownloads? {
    get { savedDownloads.withLock { $0 } }
    set { savedDownloads.withLock { $0 = newValue } }
  }

  /// Keeps what is saved of an object beyond the limits, because every round needs all of it.
  package func pin(_ object: Digest) { saved?.pin(object) }

  /// Fetches wrong bytes once more, past all caches, if they were spliced or came from a web server.
  /// - Parameters:
  ///   - range: `nil` for the entire object.
  ///   - damagedPart: finds the part of wrong bytes that fails `check`, as offsets in the object. The rest is kept.
  ///   - check: throws `RepositoryError` for wrong bytes.
  package func fetch<Value>(
    _ object: ObjectReference, range: Range<Int>? = nil, damagedPart: (([UInt8]) -> Range<Int>?)? = nil,
    check: ([UInt8]) async throws -> Value
  ) async throws -> Value {
    let isWorthSaving = (range?.count ?? object.bytes) >= Self.leastSavedBytes
    let readsAll = range != nil && self.saved != nil && ignoresRanges.load(ordering: .relaxed)
    let saved = isWorthSaving || readsAll ? self.saved : nil
    let first = Download(object.name, range: range ?? 0..<object.bytes, isWhole: range == nil) {
      saved?.add($0, at: $1, of: object.digest, size: object.bytes)
    }
    var part: Range<Int>?
    do {
      if readsAll { try await busy.waitUnlessCancelled { $0.insert(object.digest).inserted ? () : nil } }
      defer { if readsAll { busy.update { _ = $0.remove(object.digest) } } }
      try await complete(first, of: object, from: saved, readsAll: readsAll)
      return try await check(first.bytes)
    } catch  where Self.concernsContent(error) {
      if first.isComplete, error is RepositoryError { part = damagedPart?(first.bytes) }
      // A saved part that is wrong fails again without a request, and is then replaced again.
      if part == nil, let saved { try await CodecThreads.pool.run { saved.discard(object.digest) } }
      let mayBeCached = store.address.isWeb && (error as? ObjectStoreError)?.code != .failed
      guard first.isSpliced || mayBeCached else { throw error }
    }
    let value = try await refetch(part, of: first, object, check: check)
    if !first.isSpliced, reported.withLock({ $0.insert(object.digest).inserted }) {
      warn(
        "warning: a cache has delivered a damaged copy of \(store.address.describe(object.name)), and the origin's is "
          + "intact: purge that URL")
    }
    return value
  }

  /// - Parameter part: `nil` for all that `first` was to fetch.
  private func refetch<Value>(
    _ part: Range<Int>?, of first: Download, _ object: ObjectReference, check: ([UInt8]) async throws -> Value
  ) async throws -> Value {
    let range = part ?? first.range
    let second = Download(
      object.name, range: range, isWhole: first.isWhole && part == nil, bypassesCaches: true)
    try await complete(second, of: object, from: nil, readsAll: false)
    var bytes = second.bytes
    if part != nil {
      let start = range.lowerBound - first.range.lowerBound
      bytes = first.bytes
      bytes.replaceSubrange(start..<start + range.count, with: second.bytes)
    }
    do { return try await check(bytes) } catch var error as RepositoryError where store.address.isWeb {
      error.detail +=
        "; if the origin's copy is intact, purge \(store.address.describe(object.name)) from all caches"
      throw error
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
