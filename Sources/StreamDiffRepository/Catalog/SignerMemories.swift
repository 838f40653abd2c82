import StreamDiffCore

/// The `HeadMemory` of each trusted key. Once a key has a record, heads of the keys before it are refused. Calls block.
///
/// A thief may have signed any head with an earlier key, so the first head of a later one need not descend from those.
struct SignerMemories: Sendable {
  private let address: RepositoryAddress
  private let signers: [VerifyingKey]
  /// In the order of `signers`. Without a signer, there is one.
  private let memories: [HeadMemory]

  init(
    of store: any ObjectStore, keys: RepositoryKeys, in local: LocalState,
    warn: @escaping @Sendable (String) -> Void
  ) {
    address = store.address
    signers = keys.signers
    let each = signers.map { RepositoryKeys(trusted: $0, encryption: keys.encryption) }
    memories = (each.isEmpty ? [keys] : each).map { HeadMemory(of: store, keys: $0, in: local, warn: warn) }
  }

  var first: HeadMemory { memories[0] }

  /// The records of each memory.
  func recall() throws -> [[HeadMemory.Record]] { try memories.map { try $0.recall() } }

  func check(_ catalog: Catalog, against recalled: [[HeadMemory.Record]]) throws {
    let (place, head) = (place(of: catalog), catalog.head)
    for later in memories.indices.dropFirst(place + 1) {
      guard try !memories[later].heads(binding: head.id, among: recalled[later]).isEmpty else { continue }
      guard signers[later] != catalog.repository.keys.signing?.verifyingKey else {
        throw RepositoryError(
          .refused,
          "--sign-key has signed \(address) before, and machines never go back to an earlier key: use a new key"
        )
      }
      let error = RepositoryError(replaced: signers[place], by: signers[later])
      throw RepositoryError(error.code, "\(address) is out of date or was tampered with: \(error)")
    }
    if recalled[place].isEmpty {
      for earlier in 0..<place {
        let foreign = recalled[earlier].filter { $0.seen.id != head.id }
        try memories[earlier].check(head, catalog.seen, against: foreign)
      }
    }
    try memories[place].check(head, catalog.seen, against: recalled[place])
  }

  func remember(_ catalog: Catalog) { memories[place(of: catalog)].remember(catalog.seen) }

  func forgetOwnHeads() { for memory in memories { memory.forgetOwnHeads() } }

  private func place(of catalog: Catalog) -> Int { signers.firstIndex { $0 == catalog.signer } ?? 0 }
}

extension RepositoryError {
  /// A cache may still hold the last head of a replaced key.
  init(replaced earlier: VerifyingKey, by later: VerifyingKey) {
    self.init(
      .stale,
      "its head is signed by \(earlier), but this machine has already seen \(later) replace that key. A cache may "
        + "cause this for a moment, and so does a thief of the old key. Check that --trust lists the keys in the order "
        + "of their use")
  }
}
