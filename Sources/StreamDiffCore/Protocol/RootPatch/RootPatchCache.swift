/// The patches that a server keeps, within a limit on their memory. It evicts the least recently used. A patch in
/// a file takes little memory, and counts as absent once its file is removed. First copies are always in files, and have a
/// limit of their own, so that they evict no other patch.
///
/// A patch belongs to the id of one keyspace, and a chain never leaves that keyspace. A client names its own root, and
/// roles check only the keyspace, so equal roots must not lead a client to another keyspace's content.
package struct RootPatchCache: Sendable {
  package struct Key: Hashable, Sendable {
    package var keyspace: UInt32
    package var from: Digest
    package var to: Digest
    /// Identifies the paths that the patch leaves out; `nil` for a whole patch.
    package private(set) var omitted: Digest?

    package init(keyspace: UInt32, from: Digest, to: Digest, omitting paths: Set<[UInt8]> = []) {
      (self.keyspace, self.from, self.to) = (keyspace, from, to)
      guard !paths.isEmpty else { return }
      omitted = SHA256.digest(paths.sorted { KeyOrder.precedes($0, $1) }.flatMap { $0 + [0] })
    }

    package var isFirstCopy: Bool { from == KeyspacePosition.empty.root }

    /// The key of a rough patch between the same roots. No search for the usual key finds it.
    package var rough: Key {
      var key = self
      key.omitted = .withheld
      return key
    }
  }

  private struct Entry: Sendable {
    /// `nil` if a patch does not pay, so that the next client does not start another encoding.
    var patch: RootPatch?
    var lastUse: UInt64

    var bytes: Int {
      RootPatchCache.entryBytes + (patch.map { ($0.file == nil ? $0.byteCount : 0) + $0.sample.memory } ?? 0)
    }

    var isGone: Bool { patch?.file?.exists == false }
  }

  /// The memory of an entry apart from its patch.
  private static let entryBytes = 512
  /// Bounds the time of a search and of an eviction.
  private static let maximumEntries = 1024
  private static let maximumFirstCopies: Int = 64

  package let capacity: Int
  package private(set) var bytes = 0
  private var entries: [Key: Entry] = [:]
  private var clock: UInt64 = 0

  package init(capacity: Int) { self.capacity = capacity }

  /// One patch may take half of the cache, unless it is in a file.
  package var policy: RootPatchPolicy { RootPatchPolicy(patchBytes: capacity / 2) }

  /// Whether the cache has this patch, or knows that it does not pay.
  package func knows(_ key: Key) -> Bool { entries[key]?.isGone == false }

  /// The patch under a key. This does not count as a use.
  package subscript(key: Key) -> RootPatch? { knows(key) ? entries[key]?.patch : nil }

  /// All patches, in no order.
  package var patches: [RootPatch] { entries.values.compactMap(\.patch) }

  /// Removes the entries that hold this encoding.
  /// - Returns: whether there was one.
  package mutating func discard(_ patch: RootPatch) -> Bool {
    let holders = entries.filter {
      $0.value.patch?.checksum == patch.checksum && $0.value.patch?.header == patch.header
    }
    for key in holders.keys { remove(key) }
    return !holders.isEmpty
  }

  /// - Parameter patch: `nil` if it does not pay.
  package mutating func insert(_ patch: RootPatch?, for key: Key) {
    remove(key)
    if key.omitted == nil { remove(key.rough) }
    clock += 1
    let entry = Entry(patch: patch, lastUse: clock)
    entries[key] = entry
    if !key.isFirstCopy { bytes += entry.bytes }
    var own = entries.filter { $0.key.isFirstCopy == key.isFirstCopy }.mapValues(\.lastUse)
    let limit = key.isFirstCopy ? Self.maximumFirstCopies : Self.maximumEntries
    while bytes > capacity || own.count > limit, let oldest = own.min(by: { $0.value < $1.value })?.key {
      own[oldest] = nil
      remove(oldest)
    }
  }

  package mutating func removeKeyspaces(except kept: Set<UInt32>) { withdraw { !kept.contains($0.keyspace) } }

  package mutating func withdraw(where isWithdrawn: (Key) -> Bool) {
    for key in entries.keys.filter(isWithdrawn) {
      // A receiver that is still reading the file must not keep it on the disk.
      entries[key]?.patch?.file?.remove()
      remove(key)
    }
  }

  /// Finds the fewest patches that lead from `key.from` to `key.to`, and counts them as used.
  /// - Returns: `nil` if there are none, or if they do not pay.
  package mutating func chain(_ key: Key, atMost length: Int = RootPatchPolicy.chainLength) -> [RootPatch]? {
    guard let path = paths(startingLike: key, atMost: length)[key.to] else { return nil }
    let chain = path.compactMap { entries[$0]?.patch }
    guard policy.pays(chain) else { return nil }
    clock += 1
    for step in path { entries[step]?.lastUse = clock }
    return chain
  }

  /// The shortest path to each root that patches for the receiver of `key` reach from `key.from`, including the empty path.
  package func paths(startingLike key: Key, atMost length: Int) -> [Digest: [Key]] {
    let usable = entries.filter {
      $0.key.keyspace == key.keyspace && $0.key.omitted == key.omitted && $0.value.patch != nil
        && !$0.value.isGone
    }
    let (root, steps) = (key.from, Dictionary(grouping: usable.keys, by: \.from))
    var paths = [root: [Key]()]
    var frontier = [root]
    for _ in 0..<length {
      for step in exchange(&frontier, with: []).flatMap({ steps[$0] ?? [] }) where paths[step.to] == nil {
        paths[step.to] = paths[step.from, default: []] + [step]
        frontier.append(step.to)
      }
    }
    return paths
  }

  private mutating func remove(_ key: Key) {
    guard let entry = entries.removeValue(forKey: key), !key.isFirstCopy else { return }
    bytes -= entry.bytes
  }
}
