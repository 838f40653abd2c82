import StreamDiffCore
import StreamDiffFiles
import Synchronization

/// Content on this machine with the root of some stored content, whose values therefore need not be downloaded.
///
/// Each value is checked against the repository's index. After the first that differs or cannot be read, the copy is not
/// used any more.
final class LocalCopy: Sendable {
  private let source: any SyncSource
  private let onFailure: @Sendable (_ reason: String) -> Void
  private let hasFailed = Atomic(false)

  init(_ source: any SyncSource, onFailure: @escaping @Sendable (_ reason: String) -> Void = { _ in }) {
    (self.source, self.onFailure) = (source, onFailure)
  }

  var root: Digest { source.tree.root }

  /// Takes keys in any order. Blocks.
  /// - Returns: `nil` if the values must come from the storage.
  func values(at places: [MergedIndex.Place], keys: [[UInt8]]) -> [[UInt8]]? {
    guard !hasFailed.load(ordering: .relaxed) else { return nil }
    var values = [[UInt8]](repeating: [], count: keys.count)
    do {
      try read(keys, into: &values)
    } catch {
      return fail(ClientFailure(error).detail)
    }
    for (index, digest) in SHA256.digests(of: values).enumerated() where digest != places[index].value.digest
    {
      return fail("\(printable(DirectoryKey.path(of: keys[index]))) has changed since it was scanned")
    }
    return values
  }

  /// A directory reads fastest in the order given. Other sources may require ascending keys.
  private func read(_ keys: [[UInt8]], into values: inout [[UInt8]]) throws {
    var start = 0
    for end in keys.indices.map({ $0 + 1 })
    where end == keys.count || !(source is DirectorySource) && !KeyOrder.precedes(keys[end - 1], keys[end]) {
      try source.readValues(of: Array(keys[start..<end])) { index, value in
        values[start + index] = value.withUnsafeBytes { Array($0) }
      }
      start = end
    }
  }

  private func fail(_ reason: String) -> [[UInt8]]? {
    if !hasFailed.exchange(true, ordering: .relaxed) { onFailure(reason) }
    return nil
  }
}
