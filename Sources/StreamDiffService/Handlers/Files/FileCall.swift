import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffFiles
import StreamDiffTransport
import StreamDiffWire

/// One call of `Files`: chooses its view by the read policy, and turns its errors into statuses.
struct FileCall: Sendable {
  /// In the keyspace's form.
  let path: [UInt8]
  private let keyspace: KeyspaceName
  private let read: ReadCall
  private let metadata: Metadata
  private let peer: String
  private let service: KeyValueService

  init(_ request: some FileRequest, _ metadata: Metadata, from peer: String, _ service: KeyValueService)
    throws(GRPCStatus)
  {
    keyspace = try KeyValueService.keyspace(request.keyspace)
    do { path = try FileInfo.path(requested: request.path) } catch {
      throw GRPCStatus(.invalidArgument, "path \(printable(request.path.prefix(200))): \(error.detail)")
    }
    read = ReadCall(.files, of: keyspace, metadata, isLocal: request.isLocal)
    self.metadata = metadata
    self.peer = peer
    self.service = service
  }

  /// - Throws: a redirect if the leader has to serve the call.
  func admit() async throws -> ReadPolicy.Source {
    do { return try await service.reads.admit(read) } catch { throw service.reads.failure(error, of: read) }
  }

  /// Runs `body` with the files that the call reads.
  func run<Value: Sendable>(
    from source: ReadPolicy.Source, withRoot: Bool = false, progress: IdleTimeout?,
    _ body: @escaping @Sendable (ServedFiles) async throws -> Value
  ) async throws -> Value {
    let replica = service.replica
    do {
      if source == .snapshot {
        let snapshot = try await service.snapshot(metadata, by: peer)
        let root = withRoot ? snapshot.manifest[keyspace]?.position.root : nil
        return try await snapshot.run(progress: progress) { view in
          try await body(files(in: view, root: { _ in root }) { progress?.touch() })
        }
      }
      let needsTree = withRoot && !replica.store.isVersioned(keyspace)
      let view =
        needsTree
        ? try await service.reads.refreshedView(for: read) : try await service.pool.run { try replica.view() }
      let served = try await files(in: view) { view in
        try withRoot ? view.keyspace(named: keyspace).map { try view.position(of: $0).root } : nil
      } beforeStep: {
        progress?.touch()
        if let refusal = replica.refusal(of: keyspace) { throw refusal }
        // A view of the live state would keep the replica from reopening, after a repair or the first `member add`.
        guard StateFiles(of: replica.store) != nil else {
          throw GRPCStatus(.unavailable, "the server is reopening its state: try again")
        }
      }
      return try await body(served)
    } catch let missing as FileTree.MissingContent {
      throw GRPCStatus(
        .failedPrecondition,
        "\(printable(missing.path.prefix(1024))) is incomplete, because a push has not finished: wait for it, or push again"
      )
    } catch let error as FileError {
      // Every member has the same entries, so a repair would not help.
      throw GRPCStatus(
        .dataLoss,
        "keyspace \(keyspace) was pushed with invalid content; push again: \(error.description.prefix(2048))")
    } catch {
      throw service.reads.failure(error, of: read)
    }
  }

  /// - Parameter root: gives the root of a keyspace without versions.
  private func files(
    in view: StateView, root: @escaping @Sendable (StateView) throws -> Digest?,
    beforeStep: @escaping @Sendable () throws -> Void
  ) async throws -> ServedFiles {
    let group = await service.replica.groupID(pool: service.pool)
    return try await service.pool.run {
      try beforeStep()
      let served = try ServedView(view, of: keyspace, at: read.version)
      let tree = try FileTree(served.view, of: keyspace)
      var shown = FileView()
      shown.index = view.index
      shown.history = group.map { HistoryID(group: $0, epoch: service.replica.store.epoch(at: view.index)) }
      shown.version = served.version
      shown.root = try served.root ?? root(view)
      shown.pushState = served.view.pushState(of: keyspace)
      return ServedFiles(view: shown, tree: tree, pool: service.pool, beforeStep: beforeStep)
    }
  }
}

/// The files that one call reads. Each step runs on a thread that may block, and a cancelled call takes no further step.
struct ServedFiles: Sendable {
  /// The pieces after which a check for incomplete files gives up its thread.
  private static let piecesPerStep = 2048

  let view: FileView
  fileprivate let tree: FileTree
  fileprivate let pool: ReadPool
  fileprivate let beforeStep: @Sendable () throws -> Void

  func run<Value: Sendable>(_ step: @escaping @Sendable (FileTree) throws -> Value) async throws -> Value {
    try Task.checkCancellation()
    return try await pool.run {
      try beforeStep()
      return try step(tree)
    }
  }

  /// Runs a step that changes `state`.
  func advance<State: Sendable, Value: Sendable>(
    _ state: inout State, _ step: @escaping @Sendable (FileTree, inout State) throws -> Value
  ) async throws -> Value {
    let result = try await run { [state] tree in
      var state = state
      let value = try step(tree, &state)
      return (state: state, value: value)
    }
    state = result.state
    return result.value
  }

  /// The entries, with incomplete files marked.
  func describe(_ entries: [FileTree.Entry]) async throws -> [FileInfo] {
    let incomplete = try await incomplete(among: entries.compactMap { $0.walk() })
    return entries.map { entry in
      var info = entry.info
      if incomplete.contains(info.path) { info.isIncomplete = true }
      return info
    }
  }

  /// The paths of the walks that would miss a piece. A finished push leaves none, so that case costs nothing.
  func incomplete(among walks: [PieceWalk]) async throws -> Set<[UInt8]> {
    var pending = view.pushState == .finished ? [] : walks
    var paths: Set<[UInt8]> = []
    while !pending.isEmpty {
      let found = try await advance(&pending) { tree, pending -> [[UInt8]] in
        var found: [[UInt8]] = []
        var work = 0
        while work < Self.piecesPerStep, var walk = pending.popLast() {
          do {
            // A step before the range checks no piece, but reads a page.
            work += max(try tree.checkPieces(&walk), walk.isFinished ? 1 : Self.piecesPerStep / 8)
            if !walk.isFinished { pending.append(walk) }
          } catch let missing as FileTree.MissingContent {
            found.append(missing.path)
            work += Self.piecesPerStep / 8
          }
        }
        return found
      }
      paths.formUnion(found)
    }
    return paths
  }
}
