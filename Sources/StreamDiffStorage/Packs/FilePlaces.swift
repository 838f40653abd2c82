import StreamDiffCore
import Synchronization

/// The places of the file that a pull is reading from one view.
///
/// A pull reads pieces in file order, and their records are in digest order, so each needs a search. A step of a scan costs an
/// eighth of that. Each search therefore earns eight steps through the file's records: a pull of the whole file soon needs no
/// more searches, and a pull of a few pieces costs at most twice as much.
package final class FilePlaces: Sendable {
  private struct State {
    /// The key of the file's digest records, up to the digest of a piece.
    var prefix: [UInt8] = []
    /// The records with a place that the scan has passed, in key order.
    var records: [(piece: Digest, record: StoredDigest)] = []
    /// The key at which the scan continues; `nil` at the end.
    var next: [UInt8]?
  }

  /// About 300 MB of a file, in 3 MiB of memory.
  private static let maximumRecords: Int = 1 << 15
  private static let stepsPerSearch: Int = 8
  /// Fewer searches would not repay the iterator.
  private static let minimumSearches: Int = 32

  private let state: Mutex<State> = Mutex(State())

  package init() {}

  /// - Parameter keyspace: the prefix of its digest records, which precedes each key.
  /// - Returns: for each key its record, or `nil` if the caller has to search for it.
  func records(of keys: [[UInt8]], under keyspace: [UInt8], in reads: any EngineReads) -> [StoredDigest?] {
    state.withLock { state in
      if !state.prefix.starts(with: keyspace) { state = State(prefix: keyspace) }
      let known: ArraySlice<UInt8> = state.prefix.dropFirst(keyspace.count)
      let found: [StoredDigest?] = keys.map { Self.record(at: $0, stem: known, in: state) }
      guard let last = keys.last, last.count > Digest.byteCount else { return found }
      let stem: ArraySlice<UInt8> = last.dropLast(Digest.byteCount)
      let searches: Int = zip(keys, found).count { $1 == nil && $0.starts(with: stem) }
      if known != stem { state = State(prefix: keyspace + stem, next: keyspace + stem) }
      if searches >= Self.minimumSearches { Self.scan(&state, steps: searches * Self.stepsPerSearch, reads) }
      return found
    }
  }

  private static func record(at key: [UInt8], stem: ArraySlice<UInt8>, in state: State) -> StoredDigest? {
    guard !state.records.isEmpty, key.count == stem.count + Digest.byteCount, key.starts(with: stem)
    else { return nil }
    let piece: Digest = Digest(copying: key.span.extracting(last: Digest.byteCount).bytes)
    let index: Int = state.records.partitioningIndex { $0.piece >= piece }
    return index < state.records.count && state.records[index].piece == piece
      ? state.records[index].record : nil
  }

  /// A failed read only ends the scan. A search then reports the failure, if it concerns a piece that the pull needs.
  private static func scan(_ state: inout State, steps: Int, _ reads: any EngineReads) {
    guard let start = state.next.take() else { return }
    let iterator: any EngineIterator = reads.iterator(below: StoreKey.end(of: state.prefix))
    start.withBytes(iterator.seek)
    for _ in 0..<steps {
      guard iterator.isValid, state.records.count < maximumRecords else { return }
      let tail: UnsafeRawBufferPointer = UnsafeRawBufferPointer(
        rebasing: iterator.key.dropFirst(state.prefix.count))
      if tail.count == Digest.byteCount, let record = StoredDigest(iterator.value), record.place != nil {
        state.records.append((Digest(copying: tail.bytes), record))
      }
      iterator.next()
    }
    if iterator.isValid { state.next = Array(iterator.key) }
  }
}
