/// Remembers the revisions of a store at which keys were copied, until its change feed has passed them.
///
/// The copier reads a key when the feed names it, and may then see later changes too. Their events must not be copied again.
package struct CopiedRevisions: Sendable {
  /// Beyond this, a watcher may get a write twice.
  private static let maximumBytes = 32 << 20
  private static let overheadBytes = 96

  private var recent: [[UInt8]: Int64] = [:]
  /// The keys that were copied before the running barrier began.
  private var older: [[UInt8]: Int64] = [:]
  private var bytes = 0
  private let start: Int64

  /// - Parameter start: the feed reports no change up to this revision.
  package init(after start: Int64) { self.start = start }

  /// - Parameter revision: the copy reflects all changes of the key up to here.
  package mutating func copied(_ key: [UInt8], through revision: Int64) {
    guard revision > start, bytes < Self.maximumBytes || recent[key] != nil else { return }
    if recent.updateValue(revision, forKey: key) == nil { bytes += key.count + Self.overheadBytes }
  }

  package func hasCopied(_ key: [UInt8], changedAt revision: Int64) -> Bool {
    (recent[key] ?? older[key]).map { revision <= $0 } ?? false
  }

  package mutating func beginBarrier() { (older, recent, bytes) = (recent, [:], 0) }

  /// Call it once the feed is read up to the barrier.
  package mutating func endBarrier() { older = [:] }
}
