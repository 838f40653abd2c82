import StreamDiffCore
import StreamDiffFiles

/// Keeps one writer's work from being lost: it resumes an interrupted upload, makes other writers wait during a large one,
/// and deletes the objects of one that the storage has refused.
///
/// An upload can resume only from the same host, and only while the head is unchanged, which is why others wait. After
/// a kill, run the command again or `repo prune` on that host. A rollback does not wait, because the upload may take
/// hours. That upload then starts again, and leaves the channel alone.
actor Upload {
  /// Ends an attempt that should wait for another writer.
  struct TurnTaken: Error {}

  /// An attempt takes the turn when it has this many bytes. A smaller one is cheap to repeat.
  private static let largeBytes = 1 << 20
  /// How long a writer that has ended tries to give its turn back.
  private static let releaseTimeout = Duration.seconds(3)

  private let repository: Repository
  private var opened: UploadJournal?
  /// The head of the present attempt, once that has written or reused something.
  private var base: Catalog?
  private var bytes = 0
  private var isBaseReplaced = false
  /// The packs of earlier attempts that the storage has.
  private var resumable: Task<[Digest: Pack], Never>?
  private var renewal: Task<Void, Never>?
  /// The objects of a swap that the storage has refused.
  private var refused: [ObjectReference] = []

  init(to repository: Repository) { self.repository = repository }

  /// The journal's writes are small and not synced, so they run on the actor.
  private func journal(for catalog: Catalog) -> UploadJournal {
    let journal: UploadJournal = opened ?? UploadJournal(of: catalog.head.id, in: repository.stateDirectory)
    opened = journal
    journal.select(catalog.seen.digest)
    use(catalog)
    return journal
  }

  private func use(_ catalog: Catalog) {
    base = catalog
    base?.upload = nil
  }

  /// `nil` if the user has promised that writers never overlap.
  private func turn(for catalog: Catalog) -> WriterTurn? {
    catalog.head.isSingleWriter
      ? nil : WriterTurn(store: repository.store, writer: journal(for: catalog).writer)
  }

  func beginAttempt() {
    resumable?.cancel()
    (bytes, isBaseReplaced, resumable, refused) = (0, false, nil, [])
  }

  // MARK: Objects

  /// A pack with this content that an earlier attempt has stored for the same head. No prune deletes it before that head
  /// is replaced.
  func storedPack(holding content: Digest, for catalog: Catalog) async -> Pack? {
    if resumable == nil {
      let (packs, store) = (journal(for: catalog).packs, repository.store)
      resumable = Task {
        guard !packs.isEmpty else { return [:] }
        let prefix = "\(ObjectReference.prefix)\(catalog.head.generation)-"
        let listed = Set((try? await store.listAll(prefix: prefix)) ?? [])
        return packs.filter { listed.contains(ListedObject(name: $1.object.name, size: $1.object.bytes)) }
      }
    }
    return await resumable?.value[content]
  }

  /// Call it before a pack of values is sent, and for one that is used again.
  func willUse(_ pack: Pack, holding content: Digest, for catalog: Catalog) async throws {
    try await count(pack.object, for: catalog)
    let journal: UploadJournal = journal(for: catalog)
    if journal.packs[content] != pack { journal.add(pack, holding: content) }
  }

  /// - Parameter isUnique: whether the object has random bytes, so that no other writer can have made the same.
  func willStore(_ object: ObjectReference, isUnique: Bool, for catalog: Catalog) async throws {
    try await count(object, for: catalog)
    if isUnique { journal(for: catalog).add(object) }
  }

  private func count(_ object: ObjectReference, for catalog: Catalog) async throws {
    use(catalog)
    bytes += object.bytes
    if bytes >= Self.largeBytes, renewal == nil, let turn = turn(for: catalog) {
      guard try await !turn.isTaken else { throw TurnTaken() }
      await take(turn)
      await checkBase()
    }
    if isBaseReplaced { throw repository.conflict }
  }

  /// Replaces the head, unless another writer has the turn.
  func swap(to next: RepositoryHead, from catalog: Catalog, noting note: LedgerNote) async throws -> Catalog {
    if try await turn(for: catalog)?.isTaken == true { throw TurnTaken() }
    let journal: UploadJournal = journal(for: catalog)
    let objects: [ObjectReference] = journal.unpublished
    journal.noteSwap()
    do {
      let result: Catalog = try await repository.swap(to: next, from: catalog, noting: note)
      journal.select(result.seen.digest)
      base = nil
      return result
    } catch let error as ObjectStoreError where error.refusesUpload {
      refused = objects
      throw error
    }
  }

  /// Deletes what this machine has uploaded for the head, and only this writer can use.
  /// - Parameter catalog: `nil` for the head of the last attempt.
  /// - Returns: the objects. Some of them may never have arrived.
  func discard(for catalog: Catalog? = nil) async throws -> [ObjectReference] {
    guard let catalog = catalog ?? base else { return [] }
    let journal: UploadJournal = journal(for: catalog)
    // The manifest goes first, so that a rebuild does not find it without its layers.
    let objects: [ObjectReference] = (exchange(&refused, with: []) + journal.unpublished).reversed()
    guard !objects.isEmpty else { return [] }
    // With expired credentials nothing can be deleted, and the next attempt should resume.
    try await repository.store.delete(ObjectName.unusedLeftover)
    // A deletion may take effect after its reply was lost, so no later attempt may rely on these objects.
    guard journal.clear() else { return [] }
    try await repository.store.delete(objects.map(\.name))
    return objects
  }

  // MARK: The turn

  /// Whether another writer is uploading for this head. It may take as long as `WriterTurn.isInUse`.
  func isOtherRunning(in catalog: Catalog) async throws -> Bool {
    try await turn(for: catalog)?.isInUse() ?? false
  }

  /// Takes the turn for the next attempt, after waiting for its holder.
  func waitForTurn(onWait: @Sendable () -> Void) async throws {
    guard let base, let turn = turn(for: base) else { return }
    if try await turn.isTaken {
      await stopRenewing()
      onWait()
      while try await turn.isInUse() {}
    }
    if renewal == nil { await take(turn) }
  }

  private func take(_ turn: WriterTurn) async {
    renewal = Task {
      // Of two writers that have taken the turn at once, the one that finds the other's claim gives way.
      while (try? await Task.sleep(for: WriterTurn.renewalPeriod)) != nil {
        if (try? await turn.isTaken) == false { await turn.claim() }
        await checkBase()
      }
    }
    await turn.claim()
  }

  /// Notices early that a prune, or a writer that ignores the turn, has voided the attempt.
  private func checkBase() async {
    guard bytes > 0, let checked = base, (try? await repository.read(ifChangedSince: checked)) != nil else {
      return
    }
    if base?.seen == checked.seen { isBaseReplaced = true }
  }

  private func stopRenewing() async {
    let task: Task<Void, Never>? = renewal.take()
    task?.cancel()
    await task?.value
  }

  /// Unlocks the journal and gives the turn back, also in a cancelled task.
  func end() async {
    defer { if opened?.hasFile == true { opened = nil } }
    resumable?.cancel()
    guard renewal != nil, let writer = opened?.writer else { return }
    await stopRenewing()
    let release = Task { [repository] in await WriterTurn(store: repository.store, writer: writer).release() }
    let timer = Task {
      try await Task.sleep(for: Self.releaseTimeout)
      release.cancel()
    }
    await release.value
    timer.cancel()
  }
}
