import StreamDiffCore
import StreamDiffStorage

/// Brings Merkle trees up to date for those who ask, beside the worker that applies entries.
final class TreeWorker {
  typealias Completion = @Sendable (Result<StateView, ReplicaError>) -> Void

  /// Asks for trees at any index from now on.
  private struct Request: Sendable {
    /// `nil` means every keyspace.
    let keyspace: KeyspaceName?
    let completion: Completion
  }

  /// Asks for a keyspace's tree at the index of a seal.
  private struct Seal: Sendable {
    let keyspace: KeyspaceName
    let refresh: TreeRefresh
    let completion: Completion
  }

  /// Asks for the positions within an applied batch of a stream.
  private struct Patches: Sendable {
    let batch: OperationBatch
    /// Has the state directly before the batch.
    let refresh: Result<TreeRefresh, StorageError>
    let applied: Applied
    let completion: ProposalCompletion
  }

  /// Asks for the root of the whole state at the index of a mark.
  private struct Mark: Sendable {
    let refresh: TreeRefresh
    let completion: MarkCompletion
  }

  typealias MarkCompletion = @Sendable (Result<MarkedViews.Marked, ReplicaError>) -> Void

  private struct Content: Sendable {
    var seals: [Seal] = []
    var patches: [Patches] = []
    var mark: Mark?
    var requests: [Request] = []
    var closed: ReplicaError?
  }

  private enum Work: Sendable {
    case seals([Seal])
    case patches([Patches])
    case mark(Mark)
    case requests([Request])
    case finished
  }

  private let store: StateStore
  private let status: ReplicaStatus
  private let unapplied: UnappliedChanges
  private let mailbox: Mailbox<Content>
  /// When to write the next leaves of refreshed trees; `nil` while the state has all of them.
  private var nextLeaves: Duration?
  /// Time between two parts of them, in which commits go on.
  private static let leavesPeriod = Duration.milliseconds(5)
  /// By keyspace id, the tree behind the last batch of a stream. The next batch needs no refresh unless a commit came between.
  private var streamed: [UInt32: (tree: MerkleTree, index: LogIndex, expiry: Duration)] = [:]
  private static let streamedLifetime: Duration = .seconds(5)
  /// Whether the last step has served streams. They take turns with all other work, since they may never pause.
  private var hasServedStreams: Bool = false

  init(
    store: StateStore, status: ReplicaStatus, unapplied: UnappliedChanges,
    call: @escaping @Sendable () -> Void
  ) {
    (self.store, self.status, self.unapplied) = (store, status, unapplied)
    mailbox = Mailbox(Content(), call: call)
  }

  /// `completion` gets a view in which the tree of `keyspace`, or all trees, are up to date.
  func refresh(_ keyspace: KeyspaceName?, completion: @escaping Completion) {
    let closed = mailbox.add { content in
      if content.closed == nil {
        content.requests.append(Request(keyspace: keyspace, completion: completion))
      }
      return content.closed
    }
    if let closed { completion(.failure(closed)) }
  }

  /// Completes a seal with the state as it is now. Call it on the thread that commits, before the next commit.
  func seal(_ keyspace: KeyspaceName, at index: LogIndex, completion: @escaping ProposalCompletion) {
    let completion: Completion = { view in
      completion(view.map { Applied(index: index, outcome: .none, view: $0) })
    }
    do throws(StorageError) {
      let refresh = try store.beginRefresh(of: [keyspace])
      mailbox.add { $0.seals.append(Seal(keyspace: keyspace, refresh: refresh, completion: completion)) }
    } catch {
      completion(.failure(ReplicaError(reading: error)))
    }
  }

  /// Takes the state before an entry of a stream. Call it on the thread that commits.
  /// - Returns: what completes the entry after its commit; `nil` for other entries.
  func prepareSeals(of entry: CommittedEntry) -> (
    (StateMachine.Outcome, @escaping ProposalCompletion) -> Void
  )? {
    guard entry.isOfStream, let batch = entry.command.batch else { return nil }
    let refresh = Result { () throws(StorageError) in try store.beginRefresh(of: [batch.keyspace]) }
    return { [mailbox] outcome, completion in
      let applied = Applied(index: entry.id.index, outcome: outcome, view: nil)
      let patches = Patches(batch: batch, refresh: refresh, applied: applied, completion: completion)
      mailbox.add { $0.patches.append(patches) }
    }
  }

  /// `completion` gets the root of the whole state as it is now, unless another mark comes before it is found. Call it on the
  /// thread that commits, before the next commit.
  func mark(_ completion: @escaping MarkCompletion) {
    do throws(StorageError) {
      let mark = Mark(refresh: try store.beginRefresh(), completion: completion)
      mailbox.add { $0.mark = mark }
    } catch {
      completion(.failure(ReplicaError(reading: error)))
    }
  }

  /// Refuses further requests; those that wait are still served.
  func close(_ reason: ReplicaError) { mailbox.add { if $0.closed == nil { $0.closed = reason } } }

  func step(now: Duration) -> Step {
    let mayWait = exchange(&hasServedStreams, with: false)
    let work: Work? = mailbox.take { content in
      let yields = mayWait && (!content.seals.isEmpty || content.mark != nil || !content.requests.isEmpty)
      if !content.patches.isEmpty, !yields { return .patches(exchange(&content.patches, with: [])) }
      if !content.seals.isEmpty {
        defer { content.seals = [] }
        return .seals(content.seals)
      }
      if let mark = content.mark.take() { return .mark(mark) }
      if !content.requests.isEmpty {
        defer { content.requests = [] }
        return .requests(content.requests)
      }
      return content.closed == nil ? nil : .finished
    }
    switch work {
    case .seals(let seals):
      for seal in seals {
        let failures = run(seal.refresh)
        seal.completion(result(seal.refresh.view, failures, of: seal.keyspace))
        adopt(seal.refresh)
      }
    case .patches(let batches):
      hasServedStreams = true
      for patches in batches {
        let result = Result { () throws(StorageError) in try positions(in: patches, now: now) }
        patches.completion(result.mapError { ReplicaError(reading: $0) })
      }
    case .mark(let mark):
      mark.completion(root(of: mark.refresh))
      adopt(mark.refresh)
    case .requests(let requests): serve(requests)
    case .finished:
      while let due = nextLeaves { storeLeaves(due) }
      return .ended
    case nil:
      storeLeaves(now)
      streamed = streamed.filter { $0.value.expiry > now }
      return .idle(until: nextLeaves ?? streamed.values.map(\.expiry).min())
    }
    return .again
  }

  private func positions(in patches: Patches, now: Duration) throws(StorageError) -> Applied {
    var applied = patches.applied
    guard case .advanced(let advance) = applied.outcome else { return applied }
    let (refresh, name) = (try patches.refresh.get(), patches.batch.keyspace)
    let keyspace = refresh.view.keyspace(named: name)
    var known: MerkleTree?
    if let keyspace, let last = streamed[keyspace.id], refresh.view.lastChange(of: keyspace) <= last.index {
      known = last.tree
    } else {
      if let error = run(refresh)[name] { throw error }
      adopt(refresh)
    }
    do throws(StorageError) {
      var patched = try PatchedTree(of: name, in: refresh.view, known: known)
      applied.positions = try patched.apply(patches.batch, conflicts: Set(advance.conflicts)).mapValues {
        SyncPosition(index: patches.applied.index, content: $0)
      }
      if let keyspace { streamed[keyspace.id] = (patched.tree, applied.index, now + Self.streamedLifetime) }
      return applied
    } catch {
      status.noteDamage(error)
      throw error
    }
  }

  private func root(of refresh: TreeRefresh) -> Result<MarkedViews.Marked, ReplicaError> {
    if let (_, error) = run(refresh).min(by: { $0.key < $1.key }) {
      return .failure(ReplicaError(reading: error))
    }
    return Result { () throws(StorageError) in
      MarkedViews.Marked(root: try refresh.view.groupRoot(), view: refresh.view)
    }.mapError { ReplicaError(reading: $0) }
  }

  private func serve(_ requests: [Request]) {
    do throws(StorageError) {
      let names = requests.compactMap(\.keyspace)
      let refresh = try store.beginRefresh(of: names.count < requests.count ? nil : Set(names))
      var failures = run(refresh)
      for name in Set(names).sorted() where failures[name] == nil {
        failures[name] = buildHeadTree(of: name, in: refresh.view)
      }
      for request in requests { request.completion(result(refresh.view, failures, of: request.keyspace)) }
      adopt(refresh)
    } catch {
      for request in requests { request.completion(.failure(ReplicaError(reading: error))) }
    }
  }

  /// During a draft, readers need another tree than the stored one. They expect to find it in the view.
  private func buildHeadTree(of name: KeyspaceName, in view: StateView) -> StorageError? {
    guard view.isVersioned(name), let keyspace = view.keyspace(named: name) else { return nil }
    do throws(StorageError) {
      _ = try view.tree(of: keyspace)
      return nil
    } catch {
      status.noteDamage(error)
      return error
    }
  }

  /// A keyspace that cannot be read keeps its old tree: requests for it fail, and the others are served.
  private func run(_ refresh: TreeRefresh) -> [KeyspaceName: StorageError] {
    status.noteRestoredDigests(store.takeRestoredDigests())
    guard refresh.isNeeded else { return [:] }
    let failures = refresh.run()
    for (_, error) in failures.sorted(by: { $0.key < $1.key }) { status.noteDamage(error) }
    status.counters.merkleRecords.add(refresh.recordsRead)
    status.counters.merkleNodes.add(refresh.nodesHashed)
    return failures
  }

  /// Lets the state keep the trees, so that the next refresh begins with them.
  private func adopt(_ refresh: TreeRefresh) {
    guard refresh.isNeeded else { return }
    do throws(StorageError) {
      // Leaves of an earlier refresh come first, all of them.
      if try store.replaceTrees(by: refresh) == nil { try store.adopt(refresh) }
      nextLeaves = nextLeaves ?? .zero
    } catch {
      status.halt("the state cannot be written", error)
    }
  }

  /// Writes some leaves if that is due.
  private func storeLeaves(_ now: Duration) {
    guard let due = nextLeaves, now >= due else { return }
    do throws(StorageError) {
      nextLeaves = try store.storeLeaves() ? now + Self.leavesPeriod : nil
    } catch {
      nextLeaves = nil
      status.halt("the state cannot be written", error)
    }
  }

  private func result(
    _ view: StateView, _ failures: [KeyspaceName: StorageError], of keyspace: KeyspaceName?
  ) -> Result<StateView, ReplicaError> {
    guard let keyspace else { return .success(view) }
    if let error = failures[keyspace] { return .failure(ReplicaError(reading: error)) }
    return unapplied.refusal(of: keyspace, status.halt).map { .failure($0) } ?? .success(view)
  }
}
