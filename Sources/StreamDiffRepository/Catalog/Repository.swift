package import StreamDiffCore
import StreamDiffFiles
import Synchronization

/// A repository on untrusted storage, with the user's keys. It reads and replaces the head; a `Catalog` does the rest.
package final class Repository: Sendable {
  /// How often a swap is sent while the head stays unchanged.
  private static let swapAttempts = 4

  package let store: any ObjectStore
  package let keys: RepositoryKeys
  package let source: ObjectSource
  /// The newest manifest that was read or written. A writer needs it again for the next version.
  let lastManifest = Mutex<(object: ObjectReference, manifest: RepositoryManifest)?>(nil)
  let lastLedger: Mutex<FetchedLedger?> = Mutex(nil)
  /// The last result of `Catalog.defaultVersion` that has needed the ledger.
  let lastDefault: Mutex<(id: RepositoryID, swaps: UInt64, version: DefaultVersion)?> = Mutex(nil)
  let warn: @Sendable (String) -> Void
  private let memories: SignerMemories
  let stateDirectory: String?

  /// Makes no request.
  package init(
    _ store: any ObjectStore, keys: RepositoryKeys, local: LocalState = .standard,
    warn: @escaping @Sendable (String) -> Void = { _ in }
  ) {
    self.store = store
    self.keys = keys
    self.warn = warn
    stateDirectory = local.stateDirectory
    source = ObjectSource(store, cacheDirectory: local.cacheDirectory, warn: warn)
    memories = SignerMemories(of: store, keys: keys, in: local, warn: warn)
  }

  /// What this machine has seen under the first key.
  var memory: HeadMemory { memories.first }

  // MARK: Reading the head

  /// Fetches and authenticates the head, and refuses one that is older than any seen before.
  package func read() async throws -> Catalog { try await read(reusing: nil) }

  /// - Returns: `nil` if the head has not changed.
  package func read(ifChangedSince known: Catalog) async throws -> Catalog? {
    let catalog = try await read(reusing: known)
    return catalog.seen == known.seen ? nil : catalog
  }

  func forgetHeadsOfThisProcess() { memories.forgetOwnHeads() }

  package func readForWriting() async throws -> Catalog {
    let catalog = try await read()
    try catalog.checkWritable()
    return catalog
  }

  /// - Returns: `nil` if there is no head, whatever this machine has seen before.
  package func readIfPresent() async throws -> Catalog? {
    let recalled = try await CodecThreads.pool.run { try self.memories.recall() }
    return try await read(reusing: nil, after: recalled)
  }

  /// The failure of a verb whose NAME has no repository.
  package func absence(of name: KeyspaceName) -> RepositoryError {
    RepositoryError(
      .notFound,
      "there is no repository at \(store.address): check --repo, to which the command adds /\(name), or publish a first version"
    )
  }

  private func read(reusing known: Catalog?) async throws -> Catalog {
    let recalled = try await CodecThreads.pool.run { try self.memories.recall() }
    guard let catalog = try await read(reusing: known, after: recalled) else {
      throw recalled.allSatisfy(\.isEmpty)
        ? RepositoryError(
          .notFound,
          "there is no repository at \(store.address): check the address, or create one with `streamdiff repo init`"
            + (store.address.isWeb ? "" : "; if only its head is lost, run `streamdiff repo rebuild`")
        )
        : lostHead
    }
    return catalog
  }

  private func read(reusing known: Catalog?, after recalled: [[HeadMemory.Record]]) async throws -> Catalog? {
    guard let catalog = try await fetch(reusing: known) else { return nil }
    try await CodecThreads.pool.run { try self.memories.check(catalog, against: recalled) }
    await remember(catalog)
    return catalog
  }

  private var lostHead: RepositoryError {
    RepositoryError(
      .damaged,
      "\(store.address.describe(ObjectName.head)) is missing, although this machine has seen it: "
        + "the repository has been deleted or damaged. If its objects remain, see `streamdiff repo rebuild`")
  }

  /// - Returns: `nil` if there is no head; `known` if the storage reports no change.
  private func fetch(reusing known: Catalog?) async throws -> Catalog? {
    let object: StoredObject?
    do {
      object = try await store.get(ObjectName.head, limit: RepositoryLimits.headBytes, unless: known?.tag)
    } catch let error as ObjectStoreError where error.code == .missing {
      return nil
    }
    guard let object else { return known }
    if object.bytes.first(where: { $0 > UInt8(ascii: " ") }) == UInt8(ascii: "<") {
      throw RepositoryError(
        .damaged,
        "check the address: \(store.address.describe(ObjectName.head)) is a web page, not a repository's head"
      )
    }
    let envelope = try Envelope(opening: object.bytes, as: .head, keys: keys)
    let head = try RepositoryHead(decoding: envelope.body, id: envelope.id)
    return Catalog(
      self, head, signer: envelope.signer, seen: SeenHead(head, stored: object.bytes), tag: object.tag)
  }

  /// Runs also in a cancelled task.
  private func remember(_ catalog: Catalog) async {
    _ = await CodecThreads.start { self.memories.remember(catalog) }.result
  }

  // MARK: Writing the head

  /// Creates an empty repository, which is signed and encrypted as the keys say.
  /// - Parameter isSingleWriter: the user's promise that writers never overlap, for storage without conditional writes.
  package func create(isSingleWriter: Bool) async throws -> Catalog {
    guard keys.signer == keys.signing?.verifyingKey else {
      throw RepositoryError(.refused, "a signed repository is created with its private key: give --sign-key")
    }
    try await checkVacant()
    try await checkConditions(isSingleWriter: isSingleWriter)
    var random = SystemRandomNumberGenerator()
    let head = RepositoryHead(
      id: RepositoryID(using: &random), isSingleWriter: isSingleWriter, token: random.next())
    let catalog = try await put(head, over: nil)
    _ = await CodecThreads.start { self.memory.noteCreation(of: catalog.seen) }.result
    await remember(catalog)
    return catalog
  }

  /// Refuses storage that ignores conditional writes, unless the user promises a single writer.
  func checkConditions(isSingleWriter: Bool) async throws {
    if !isSingleWriter, try await !store.honorsConditions() {
      throw RepositoryError(
        .refused,
        "\(store.address) does not enforce conditional writes, so two writers at once could destroy versions: "
          + "if only one backup, push or prune ever runs at a time, pass --single-writer")
    }
  }

  private func checkVacant() async throws {
    do {
      _ = try await store.get(ObjectName.head, limit: RepositoryLimits.headBytes)
      throw RepositoryError(.refused, "\(store.address) already has a repository")
    } catch let error as ObjectStoreError where error.code == .missing {}
    // A new head would let the next prune delete what could still be rescued.
    let objects = try await store.list(prefix: ObjectReference.prefix, after: nil).objects
    guard objects.allSatisfy({ ObjectReference.generation(ofName: $0.name) == nil }) else {
      throw RepositoryError(
        .refused,
        "\(store.address) has the objects of a repository, but no head: "
          + "run `streamdiff repo rebuild`, or choose another address"
      )
    }
  }

  /// Replaces the head of `base`, unless another writer has done so.
  func swap(to next: RepositoryHead, from base: Catalog, noting note: LedgerNote = LedgerNote()) async throws
    -> Catalog
  {
    try base.checkWritable()
    async let proposal = base.proposeLedger(for: next, note)
    try await store.waitForLaterHeadDate()
    // The condition of the put is not enough: a single writer sends none, and MinIO accepts it for a deleted head.
    guard let current = try await fetch(reusing: base) else { throw lostHead }
    guard current.seen == base.seen else { throw conflict }
    var ledger = try await proposal
    let catalog = try await put(next, over: current)
    ledger?.seen = catalog.seen
    lastLedger.withLock { [ledger] in $0 = ledger }
    await remember(catalog)
    return catalog
  }

  var conflict: RepositoryError {
    RepositoryError(.conflict, "another writer has changed \(store.address) meanwhile: try again")
  }

  /// After a lost reply, the tokens in the head tell whether the put took effect, even if others have built on it since.
  private func put(_ next: RepositoryHead, over base: Catalog?) async throws -> Catalog {
    let stored = Envelope.seal(next.encoded, as: .head, id: next.id, keys: keys)
    // Never write what no reader would accept.
    _ = try RepositoryHead(decoding: next.encoded, id: next.id)
    func result(tag: EntityTag?) -> Catalog {
      Catalog(self, next, signer: keys.signing?.verifyingKey, seen: SeenHead(next, stored: stored), tag: tag)
    }
    var (replaced, mayHaveLanded) = (base, false)
    var failure: any Error = conflict
    do {
      for _ in 0..<Self.swapAttempts {
        do {
          let tag = try await store.put(ObjectName.head, stored, if: condition(replacing: replaced, by: next))
          return result(tag: tag)
        } catch let error as ObjectStoreError
          where [.outcomeUnknown, .preconditionFailed].contains(error.code)
        {
          mayHaveLanded = mayHaveLanded || error.code == .outcomeUnknown
          guard mayHaveLanded else { throw conflict }
          failure = error
        }
        replaced = try await fetch(reusing: nil)
        // The put may still be on its way. Sending the same bytes again is safe, because at most one of the two succeeds.
        if replaced?.seen == base?.seen { continue }
        guard let current = replaced else { throw lostHead }
        guard let token = current.head.token(at: next.generation) else { break }
        guard token == next.token, current.head.id == next.id else { throw conflict }
        return result(tag: current.head == next ? current.tag : nil)
      }
    } catch let error as ObjectStoreError where mayHaveLanded {
      failure = error
    }
    throw RepositoryError(
      .outcomeUnknown,
      "cannot tell whether \(store.address) has taken the change (\(failure)): `streamdiff repo log` shows it"
    )
  }

  private func condition(replacing base: Catalog?, by next: RepositoryHead) throws -> PutCondition {
    if next.isSingleWriter { return .none }
    guard let base else { return .absent }
    guard let tag = base.tag else {
      throw RepositoryError(.refused, "\(store.address) sends no ETag, so its head cannot be replaced safely")
    }
    return .matching(tag)
  }
}
