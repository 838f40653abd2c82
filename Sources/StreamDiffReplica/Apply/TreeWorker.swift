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

  /// Asks for the root of the whole state at the index of a mark.
  private struct Mark: Sendable {
    let refresh: TreeRefresh
    let completion: MarkCompletion
  }

  typealias MarkCompletion = @Sendable (Result<MarkedViews.Marked, ReplicaError>) -> Void

  private struct Content: Sendable {
    var seals: [Seal] = []
    var mark: Mark?
    var requests: [Request] = []
    var closed: ReplicaError?
  }

  private enum Work: Sendable {
    case seals([Seal])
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
    let work: Work? = mailbox.take { content in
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
    case .mark(let mark):
      mark.completion(root(of: mark.refresh))
      adopt(mark.refresh)
    case .requests(let requests): serve(requests)
    case .finished:
      while let due = nextLeaves { storeLeaves(due) }
      return .ended
    case nil:
      storeLeaves(now)
      return .idle(until: nextLeaves)
    }
    return .again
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
