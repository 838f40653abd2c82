/// Limits of one session, each with its reason. Both machines use the same numbers, so that a receiver
/// never refuses a sender that keeps them.
public enum SyncLimits {
  /// Comparisons in one session: other writers may change the target; after the last the caller decides.
  public static let rounds = 3
  /// Patches of a stream whose results are not sent yet: 10,000 a second over a round trip of 100 ms.
  package static let sealsInFlight: Int = 1024

  // MARK: Requests

  /// The minimum number of levels that one TREE response descends.
  public static let levels = 6
  /// Where six levels give few subtrees, a response descends further, to at most this many for each one requested.
  /// So a path that somebody made deep costs a round trip for 63 of its levels, not for six.
  public static let expandedSubtrees = 1 << levels
  /// The largest cost of all requests in one round: each counts one, and one more for each subtree and entry that it
  /// names. A comparison that names everything once costs four for each entry; more only keeps this side busy.
  public static func requestCost(entries: Int) -> Int { (64 << 10) + 16 * entries }
  /// Subtrees that one TREE request may name: its response has at most 16 Ki, about 200 KiB.
  public static let subtreesPerRequest = 256
  /// Subtrees that a receiver keeps for one sender, over all responses: about 8 MiB.
  public static let keptSubtrees = 64 << 10
  /// Entries that one ENTRIES request may cover by the tree's counts, and fingerprints that a receiver keeps.
  /// A response may have twice as many where the content grows during the comparison. They are 8 bytes each.
  public static let keptEntries = 128 << 10
  /// Lower bounds that one KEYS request may name: at most 512 KiB of keys.
  public static let boundsPerRequest = 64
  /// Key bytes of one KEYS message, before the key that exceeds it.
  public static let keyBytesPerMessage = 256 << 10

  /// Requests that a receiver takes before it has responded to the first of them: one for each window, and one for the tree.
  public static let openRequests = windowsAtOnce + 1

  // MARK: Planning

  /// Entries that a sender compares at a time, and plans before it looks how many the caller took.
  public static let windowEntries = 8 << 10
  /// Windows that are compared at once: each takes two round trips.
  public static let windowsAtOnce = 16
  /// With at most this many entries planned and not yet taken, the sender plans more: a few batches, so that the
  /// caller does not wait.
  public static let plannedRoom = 2 << 10
  /// Entries planned and not yet taken: those and another window.
  public static let plannedEntries = windowEntries + plannedRoom
  /// Entries that differ in the windows behind, and wait until those before them are planned.
  public static let waitingEntries = 24 << 10
  /// Key bytes of the above: windows shrink when keys are long.
  public static let windowKeyBytes = 4 << 20
  /// Records in one page for `recordsRead`: it costs a reader a millisecond or two.
  public static let recordsPerRead = 2 << 10
  /// Key bytes in one page for `recordsRead`, before the key that exceeds it.
  public static let keyBytesPerRead = 1 << 20

  // MARK: Credit

  /// Plain bytes that a receiver accepts beyond the last acknowledged operation, until its sink has taken some.
  public static let credit = 4 << 20
  /// The credit from then on, in the receiver's hints. Most of what is unacknowledged is then on its way: 600 ms at
  /// 10 Mbit/s are 7.5 MB of data that shrinks to a tenth, and ten times that on a faster link of that length. A
  /// receiver's memory does not depend on it: HTTP/2's windows bound the encoded bytes, and the sink what it has taken.
  public static let openCredit = 64 << 20
  /// The smallest credit that moves any operation: one operation and one chunk, each of full size.
  public static let leastCredit = OperationEncoding.maximumBytes + Limits.chunkBytes
}

extension MerkleTree.Subtree {
  /// The subtrees that a TREE response shows for this one. Both sides must compute the same.
  func expandedForResponse() -> [Self] {
    expanded(levels: SyncLimits.levels, limit: SyncLimits.expandedSubtrees)
  }
}
