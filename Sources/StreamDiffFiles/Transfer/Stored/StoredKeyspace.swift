package import StreamDiffCore

/// One unchanging state of a keyspace that this process reads without a server, such as a version in a repository.
///
/// The properties are known in advance. The methods fetch what they return, and verify it.
package protocol StoredKeyspace: Sendable {
  var name: KeyspaceName { get }
  var kind: KeyspaceKind { get }
  var position: KeyspacePosition { get }
  var pushState: PushState { get }
  /// `nil` if no key has a deadline.
  var deadlineSummary: DeadlineSummary? { get }
  /// The number by which users name this state.
  var version: UInt64? { get }
  /// Names the keyspace and its repository if a push has published this state, and the user's keys vouch for that.
  var publisher: String? { get }
  /// Whether the patches are known to be this keyspace's, so that a reader may use them without reaching the root.
  var trustsPatches: Bool { get }
  /// The roots at which the stored patches begin, oldest first.
  var patchedRoots: [Digest] { get }
  /// Bytes fetched from the storage so far, including those that finding this state took.
  var bytesFetched: UInt64 { get }
  /// Where reading this state may keep temporary files.
  var spool: SpoolSpace { get }

  func isArchive() async throws -> Bool

  /// The mode of the pushed directory; `nil` unless a backup records it.
  func topMode() async -> TopMode?

  /// The patches that lead from `root` to this state, in order; none if reading `content` is the better way.
  func patches(from root: Digest) -> [StoredPatch]

  /// The entries, whose root is that of `position`. Later calls return the same content.
  func content() async throws -> any StoredContent

  /// The deadlines that `deadlineSummary` describes, including those that have passed.
  func deadlines() async throws -> DeadlineTable

  /// Makes the reads of `content` that block a thread fail with `CancellationError`.
  func cancelReads()
}

/// A source for which reading many values together is cheaper than reading them one by one.
package protocol StoredContent: SyncSource {
  /// Announces keys whose values will be read soon, in about this order. May block.
  func expect(_ keys: [[UInt8]]) throws
}

package struct StoredPatch: Sendable {
  /// One stored object of the patch.
  package struct Part: Sendable {
    let digest: Digest
    let size: Int
    /// Returns the verified bytes.
    let read: @Sendable () async throws -> [UInt8]

    package init(digest: Digest, size: Int, read: @escaping @Sendable () async throws -> [UInt8]) {
      (self.digest, self.size, self.read) = (digest, size, read)
    }
  }

  let parts: [Part]

  package init(_ parts: [Part]) { self.parts = parts }

  var size: Int { parts.reduce(0) { $0 + $1.size } }
}
