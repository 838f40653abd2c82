/// A pull's options, and what its driver and its round have added for a transfer.
package struct PullRun: Sendable {
  package var options: PullOptions
  /// Whether the transfer is a round of a follower.
  let follows: Bool
  /// The lock of DEST, if the pull waits for it.
  package let claim: DestinationClaim?
  let deadlineWarning: FirstWarning = FirstWarning()
  /// Opens every session.
  package var handshake: Handshake = Handshake()
  /// Counts the guarded deletions of a follower's rounds.
  package var deletionTally: DeletionTally?
  /// A follower's scan of DEST, which it keeps between its rounds.
  var watched: WatchedTree?
  /// The pull's inputs that the keyspace has too.
  var updatedInputs: Set<[UInt8]> = []
}

/// Where one transfer writes. The destination brings its cache, its lock and what its deletion guard protects.
package struct PullDestination: Sendable {
  let location: TransferLocation
  private(set) var cache: ScanCache
  private(set) var claim: DestinationClaim?
  /// `nil` if only the pull writes there, so that it need not record its own files.
  private(set) var records: PullRecordStore?
  private(set) var replaced: (any ReplacedTree)?

  /// DEST itself.
  init(inPlace location: TransferLocation, _ run: PullRun, records: PullRecordStore) {
    self.location = location
    self.records = records
    claim = run.claim
    cache = run.options.cache
    cache.watched = run.watched
  }

  /// A directory within DEST that only the pull writes.
  package init(tree: String, cache: ScanCache, replacing replaced: (any ReplacedTree)?) {
    location = .path(tree)
    self.cache = cache
    self.replaced = replaced
  }
}
