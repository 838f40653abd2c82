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
