import StreamDiffCore

extension EntryPoints {
  /// A store's mark, and the control record that holds it.
  static let storeProof = EntryPoint("store-proof", seeds: { storeProofSeeds }) { input, seen in
    if let proof = StoreProof(decoding: input) {
      seen.note(count: proof.servers.count)
      try require(StoreProof(decoding: proof.encode()) == proof, "a proof changes when it is encoded")
    }
    if let mark = StoreMark(text: input) {
      let other = StoreMark(token: 5, count: 3)
      try require(
        (mark < other) == input.lexicographicallyPrecedes(other.text), "marks have another order as text")
    }
  }

  /// The values in the keyspace `NAME.migration`, which clients can overwrite.
  static let migrationJournal = EntryPoint(
    "migration-journal",
    seeds: {
      var expiring = StoreFingerprint()
      _ = expiring.moveHorizon(for: KeyDeadline(clamping: 1000))
      expiring.replace(nil, with: SHA256.digest([1]), for: [1], deadlines: (nil, KeyDeadline(clamping: 5000)))
      return [StoreFingerprint().encode(), expiring.encode(), [UInt8](repeating: 0, count: 32)]
    }
  ) { input, seen in
    var snapshots = DeletionSnapshots(decoding: input)
    seen.note(count: snapshots.held.count)
    try require(input.starts(with: snapshots.encode()), "held snapshots are not read back")
    try require(snapshots.isDue(entries: 1, now: .zero), "a new leader takes no snapshot")
    snapshots.took(.maximum, entries: 1, now: .zero)
    try require(snapshots.held.last?.index == .maximum, "the newest snapshot is not held")
    guard let fingerprint = StoreFingerprint(decoding: input) else { return }
    var changed = fingerprint
    changed.replace(nil, with: SHA256.digest(input), for: input)
    try require(!changed.agrees(with: fingerprint, on: input), "a fingerprint misses a new entry")
  }

  private static var storeProofSeeds: [[UInt8]] {
    let record = MigrationRecord(
      id: MigrationID(high: 1, low: 2), plan: MigrationPlan(store: "s", origin: .store),
      home: MigrationHome(nil, inode: 7))
    let mark = StoreMark(token: 5, count: 2)
    let seen = StoreObservation(
      marks: [nil], isAdvanced: true, incarnation: "",
      servers: [.init(id: 1, policy: .volatile, evictedKeys: 2)])
    let proof = StoreProof(continuing: nil, record, after: nil).recording(seen, advancedTo: mark)
    return [proof.encode(), mark.text]
  }
}
