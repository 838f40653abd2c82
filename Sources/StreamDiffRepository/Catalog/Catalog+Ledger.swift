import StreamDiffCore
import StreamDiffFiles
import Synchronization

/// The object `ledger`, as it was at some time after a head had been read.
struct FetchedLedger: Sendable {
  var seen: SeenHead
  /// `nil` if the object is missing or damaged.
  var stored: StoredLedger?
  var signer: VerifyingKey?
  /// Lets a put succeed only while the object is unchanged.
  var condition: PutCondition = .absent
  var damage: RepositoryError?
  /// As of the head. After damage, it has only what the head shows.
  var current: HeadLedger = HeadLedger()
}

/// What a new version adds to the ledger, besides the moves of tags.
package struct LedgerNote: Sendable {
  /// The patterns with which a release has left files out.
  var keptBack: [String] = []
  /// The ledgers of a backup's versioned keyspaces.
  var backedUp: [KeyspaceName: ReleaseLedger] = [:]
  /// See `RepositoryManifest.releasedRoot`.
  var root: Digest?

  package init() {}
}

/// A reader has named no version, and the channel `stable` was removed.
struct StableRemoved: ClientFailureConvertible {
  let source: String
  /// The value of `--at` that reads the newest version instead.
  var newest: String = VersionChoice.newestName

  var clientFailure: ClientFailure {
    ClientFailure(.refused, DefaultVersion.refusal(of: source, newest: "--at \(newest)"))
  }
}

/// Reads and writes the ledger. `StoredLedger` explains how it changes together with the head.
extension Catalog {
  /// Each failed attempt follows another writer's success.
  private static let ledgerAttempts: Int = 16

  // MARK: Reading

  /// - Throws: `.damaged` or `.untrusted` if the object exists, but cannot be used.
  package func ledger() async throws -> HeadLedger {
    let fetched = try await fetchedLedger()
    if let damage = fetched.damage { throw damage }
    return fetched.current
  }

  /// The rollback that has taken this content off a tag. The tag need not exist any more.
  func withdrawal(of root: Digest, from tag: VersionTag) async throws -> ReleaseLedger.Withdrawal? {
    let move: VersionLog.Move? = try await fetchedLedger().current.releases.withdrawal(of: root, from: tag)
    return move.map { ReleaseLedger.Withdrawal(of: root, from: tag, by: $0) }
  }

  /// Makes a request only once for each head.
  func fetchedLedger(isFresh: Bool = false) async throws -> FetchedLedger {
    if !isFresh, let known = repository.lastLedger.withLock({ $0 }), known.seen == seen { return known }
    var fetched = try await fetchLedger(opening: repository.keys)
    var current = fetched.stored?.ledger(for: head) ?? HeadLedger()
    current.follow(head, roots: try await roots(of: current.unknownVersions(in: head)))
    fetched.current = current
    repository.lastLedger.withLock { [fetched] in $0 = fetched }
    return fetched
  }

  /// The ledger for a reader, which it can only make refuse. The storage could as well withhold it, so any signature will do,
  /// including that of a replaced key in a cache.
  func unauthenticatedLedger() async throws -> HeadLedger {
    let fetched = try await fetchLedger(opening: RepositoryKeys(encryption: repository.keys.encryption))
    if let damage = fetched.damage {
      throw RepositoryError(
        .damaged,
        "cannot tell whether the channel stable was removed, because \(damage.symptom): name a version or a channel, "
          + "or give --at \(VersionChoice.newestName)")
    }
    return fetched.stored?.ledger(for: head) ?? HeadLedger()
  }

  /// Which version a reader gets that names none.
  func defaultVersion() async throws -> DefaultVersion {
    guard head.tag(named: .stable) == nil else { return .stable }
    // A tag is removed by a swap that adds no version, so the answer holds until their number changes.
    let swaps: UInt64 = head.generation &- head.nextVersion
    guard swaps > 0 else { return .newest }
    if let known = repository.lastDefault.withLock({ $0 }), known.id == head.id, known.swaps == swaps {
      return known.version
    }
    let ledger = try await unauthenticatedLedger()
    let hadStable = ledger.releases.wasStableRemoved || ledger.tags.contains { $0.name == .stable }
    let version = DefaultVersion(hasStable: false, wasStableRemoved: hadStable)
    repository.lastDefault.withLock { $0 = (head.id, swaps, version) }
    return version
  }

  /// - Throws: `StableRemoved`
  func defaultSelector() async throws -> RepositoryHead.Selector {
    switch try await defaultVersion() {
    case .stable: return .tag(.stable)
    case .newest: return .latest
    case .removed: throw StableRemoved(source: "\(repository.store.address)")
    }
  }

  /// Leaves `current` empty.
  func fetchLedger(opening keys: RepositoryKeys) async throws -> FetchedLedger {
    var fetched = FetchedLedger(seen: seen)
    let object: StoredObject
    do {
      object = try await repository.store.get(ObjectName.ledger, limit: RepositoryLimits.objectBytes)
    } catch let error as ObjectStoreError {
      // Many web servers answer with a page or a denial for a file that they lack.
      let isWebsWay = repository.store.address.isWeb && [.intercepted, .unavailable].contains(error.code)
      if error.mayBeMissing || isWebsWay { return fetched }
      guard [.tooLarge, .unavailable].contains(error.code) else { throw error }
      fetched.condition = .none
      fetched.damage = ledgerDamage(error.detail)
      return fetched
    }
    // Others redirect to a file that they have.
    let magic: [UInt8] = Envelope.magic(of: .ledger)
    if repository.store.address.isWeb, !magic.starts(with: object.bytes.prefix(magic.count)) {
      return fetched
    }
    fetched.condition = object.tag.map { .matching($0) } ?? .none
    let claims = Envelope.claims(of: object.bytes)
    // An earlier repository at this address has left it.
    if let claims, claims.id != head.id { return fetched }
    do throws(RepositoryError) {
      let envelope = try Envelope(opening: object.bytes, as: .ledger, keys: keys)
      fetched.stored = try StoredLedger(decoding: envelope.body)
      fetched.signer = envelope.signer
    } catch {
      guard error.code != .unsupported else { throw error }
      fetched.damage = ledgerDamage(error.detail)
      if error.code == .untrusted, let other = claims?.signer, other != signer {
        fetched.damage = ledgerDamage(signedBy: other)
      }
    }
    return fetched
  }

  private var ledgerRemoval: String {
    "delete \(repository.store.address.describe(ObjectName.ledger)), which forgets earlier withdrawals and keys"
  }

  private func ledgerDamage(_ symptom: String) -> RepositoryError {
    RepositoryError(damage: symptom, advice: ". Put the object back from a copy, or \(ledgerRemoval)")
  }

  private func ledgerDamage(signedBy other: VerifyingKey) -> RepositoryError {
    let keys = TrustedKeys.text(of: [other, signer].compactMap(\.self))
    return RepositoryError(
      damage: "the repository's ledger is signed by \(other), and its head is not",
      advice:
        ". If that is a former key of yours, run `streamdiff repo rekey` with --trust \(keys) and the present "
        + "--sign-key; otherwise \(ledgerRemoval)")
  }

  /// A channel must be able to leave an unreadable version, which has no root here.
  private func roots(of numbers: Set<UInt64>) async throws -> [UInt64: Digest] {
    let listed = head.versions.filter { numbers.contains($0.number) }
    var roots: [UInt64: Digest] = [:]
    for (version, state) in zip(listed, try await manifestStates(of: listed)) {
      roots[version.number] = state.manifest?.releasedRoot
    }
    return roots
  }

  // MARK: Writing

  /// Stores what must hold if `next` replaces this head. A rollback goes on without that, since the next writer finds its
  /// move in the head.
  /// - Returns: the ledger as of `next`; `nil` if it is unknown.
  func proposeLedger(for next: RepositoryHead, _ note: LedgerNote) async throws -> FetchedLedger? {
    guard next.tags != head.tags || !note.keptBack.isEmpty || !note.backedUp.isEmpty else {
      return repository.lastLedger.withLock { $0?.seen == seen && $0?.damage == nil ? $0 : nil }
    }
    var proposed = HeadLedger()
    do {
      var written = try await changeLedger(replacingDamage: !note.backedUp.isEmpty) { stored in
        proposed = try await ledger(after: stored.base, for: next, note)
        if proposed != stored.base { stored.propose(proposed, for: next) }
      }
      written.current = proposed
      return written
    } catch {
      let isRollback = next.tags.contains { $0.version < head.tag(named: $0.name)?.version ?? 0 }
      let symptom = RepositoryError(damageIn: error)?.symptom ?? (error as? ObjectStoreError)?.detail
      guard isRollback, let symptom else { throw error }
      repository.warn("warning: only the head records this rollback, because \(symptom)")
      return nil
    }
  }

  private func ledger(after current: HeadLedger, for next: RepositoryHead, _ note: LedgerNote)
    async throws -> HeadLedger
  {
    var ledger = current
    let added: UInt64 = head.nextVersion
    var roots = try await roots(of: current.unknownVersions(in: next))
    roots[added] = note.root
    if next.tags.contains(where: { $0.version == added }) { ledger.isOnStable[added] = false }
    ledger.follow(next, roots: roots)
    if let root = note.root { ledger.releases.setKeptBack(note.keptBack, by: root) }
    ledger.add(backedUp: note.backedUp, after: head)
    return ledger
  }

  /// Changes the ledger without a swap of the head. It also replaces the signature of a former key.
  /// - Returns: whether it has written the object.
  @discardableResult
  func amendLedger(_ change: (inout HeadLedger) -> Void) async throws -> Bool {
    let before = try await fetchedLedger()
    let after = try await changeLedger(replacingDamage: false) { $0.amend(change) }
    return after.stored != before.stored || after.signer != before.signer
  }

  /// Writes the object, unless `change` leaves it as it is.
  private func changeLedger(replacingDamage: Bool, _ change: (inout StoredLedger) async throws -> Void)
    async throws -> FetchedLedger
  {
    for attempt in 0..<Self.ledgerAttempts {
      var fetched = try await fetchedLedger(isFresh: attempt > 0)
      if let damage = fetched.damage, !replacingDamage { throw damage }
      var present = StoredLedger(fetched.current, at: head)
      if let stored = fetched.stored, stored.generation == head.generation {
        present.proposals = stored.proposals
      }
      var changed = present
      try await change(&changed)
      let isSound = fetched.damage == nil && (fetched.stored == nil || fetched.signer == signer)
      if changed == present, isSound { return fetched }
      // A ledger from a later head is replaced only after a restore of this head.
      if let stored = fetched.stored, stored.generation > head.generation {
        guard try await repository.read(ifChangedSince: self) == nil else { throw repository.conflict }
      }
      do { fetched = try await put(changed, if: fetched.condition) } catch let error as ObjectStoreError
        where [.preconditionFailed, .outcomeUnknown].contains(error.code)
      {
        continue
      }
      return fetched
    }
    throw repository.conflict
  }

  @discardableResult
  func put(_ ledger: StoredLedger, if condition: PutCondition) async throws -> FetchedLedger {
    let bytes = Envelope.seal(ledger.encoded, as: .ledger, id: head.id, keys: repository.keys)
    let tag = try await repository.store.put(
      ObjectName.ledger, bytes, if: head.isSingleWriter ? .none : condition)
    let written = FetchedLedger(
      seen: seen, stored: ledger, signer: repository.keys.signing?.verifyingKey,
      condition: tag.map { .matching($0) } ?? .none, current: ledger.base)
    repository.lastLedger.withLock { $0 = written }
    return written
  }
}

extension RepositoryManifest {
  /// The root of the only keyspace that a release can have; `nil` for a backup, and for several keyspaces with entries.
  var releasedRoot: Digest? {
    let filled = keyspaces.filter { $0.position.entries > 0 }
    guard origin == .push, filled.count <= 1 else { return nil }
    return (filled.first ?? keyspaces.first)?.position.root
  }
}
