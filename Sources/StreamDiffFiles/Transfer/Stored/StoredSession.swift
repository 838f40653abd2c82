import StreamDiffCore
import Synchronization

/// The server's end of one pull or comparison with a stored keyspace. It fetches the content only if neither equal roots
/// nor patches settle the session.
struct StoredSession {
  let stored: any StoredKeyspace
  let transport: InProcessTransport
  let pool: ReadPool

  func run() async throws {
    guard case .hello(let hello)? = try await transport.receive() else {
      throw SyncProtocolError(.protocolViolation, "the first message is not a hello")
    }
    try hello.check(is: hello.role, of: stored.name, kind: stored.kind)
    var response = PullResponse(isArchive: try await stored.isArchive())
    if hello.isPartial { response.completeRoot = stored.position.root }
    // A client with a root of the entire keyspace has excluded nothing of it.
    if hello.paths.isEmpty, hello.root == stored.position.root {
      return try await transport.send(.hello(answer(to: hello, with: response)))
    }
    if let root = hello.root, let request = hello.pullRequest, request.takesPatches,
      root != stored.position.root
    {
      do {
        let (patches, isPartial) = try choosePatches(from: root, request, for: hello)
        let parts = Self.rest(of: patches, after: request.received, &response)
        (response.isPartial, response.fallback) = (isPartial, isPartial ? .otherFiles : nil)
        try await transport.send(.hello(answer(to: hello, with: response)))
        return try await send(parts)
      } catch let fallback as Fallback {
        response.fallback = fallback
      }
    }
    let content = try await stored.content()
    let planned = PlannedReads(content, kind: stored.kind, pushState: stored.pushState)
    let source = try await part(of: planned, selectedBy: hello)
    var common = SyncOptions(keyspace: stored.name, kind: stored.kind, session: .random())
    common.spool = stored.spool
    common.handshake.completeHello = { [response] in complete(&$0, for: hello, with: response) }
    guard hello.role == .receiver else {
      return try await compare(with: source, ReceiverOptions(common), opening: hello)
    }
    var options = SenderOptions(common)
    options.adaptToInProcessTransport()
    options.rules = .unguarded  // the client has its own limit
    options.pullRequest = hello.pullRequest
    if stored.kind == .directory, hello.entries == 0 { options.topMode = await stored.topMode() }
    options.onPlan = { planned.add($1) }
    _ = try await SyncSession.runSender(
      source: source, over: transport, options: options, pool: pool, opening: .hello(hello))
  }

  /// - Throws: `Fallback` if the session has to compare.
  private func choosePatches(from root: Digest, _ request: PullRequest, for hello: Hello) throws
    -> (patches: [StoredPatch], isPartial: Bool)
  {
    var situation = PatchChoice.Situation(
      request, of: stored.kind, from: root, to: stored.position,
      at: .repository(isTrusted: stored.trustsPatches))
    situation.isFiltered = hello.isPartial
    situation.selectsPaths = !hello.paths.isEmpty
    situation.lacksWholePatches = way(from: root) == nil
    while true {
      switch PatchChoice.next(in: situation) {
      case .whole: return (stored.patches(from: root), false)
      case .partial(let start): return (stored.patches(from: start), true)
      case .compare(let fallback): throw fallback
      case .listRoots: situation.earlierRoots = stored.patchedRoots.reversed()
      case .lookUp(let roots): for start in roots { situation.record(way(from: start), from: start) }
      case .ask: preconditionFailure("a repository asks no questions")
      }
    }
  }

  private func way(from root: Digest) -> PatchChoice.Way? {
    let patches = stored.patches(from: root)
    guard (1...PatchStream.maximumPatches).contains(patches.count) else { return nil }
    var way = PatchChoice.Way(steps: patches.count)
    way.bytes = patches.reduce(0) { $0 + $1.size }
    return way
  }

  /// Announces patches in a response.
  /// - Returns: the parts that the client does not have completely.
  private static func rest(
    of patches: [StoredPatch], after received: PatchPosition?, _ response: inout PullResponse
  )
    -> ArraySlice<StoredPatch.Part>
  {
    var parts = patches.flatMap(\.parts)[...]
    let identity = SHA256.digest(parts.flatMap(\.digest.bytes))
    let held = PatchPosition(in: identity, of: parts.reduce(0) { $0 + $1.size }, after: received).offset
    var start: UInt64 = 0
    while let next = parts.first, start + UInt64(next.size) <= held {
      start += UInt64(parts.removeFirst().size)
    }
    response.patchSizes = patches.map { UInt64($0.size) }
    response.start = PatchPosition(patches: identity, offset: start)
    return parts
  }

  /// Whether the client reads the entire keyspace.
  private func isComplete(_ hello: Hello) -> Bool { !hello.isPartial }

  private func part(of content: PlannedReads, selectedBy hello: Hello) async throws -> any SyncSource {
    guard !isComplete(hello) else { return content }
    return try await PartialContent(
      content, without: try Exclusions(requestedIn: hello), isDirectory: stored.kind == .directory, on: pool)
  }

  private func compare(with content: some SyncContent, _ options: ReceiverOptions, opening: Hello)
    async throws
  {
    _ = try await SyncSession.runReceiver(
      sink: ComparedSink(compared: content), over: transport, options: options, pool: pool,
      opening: .hello(opening))
  }

  /// The hello of a session that needs no comparison.
  private func answer(to peer: Hello, with response: PullResponse) -> Hello {
    var hello = Hello(role: peer.role == .sender ? .receiver : .sender, keyspace: stored.name)
    hello.kind = stored.kind
    hello.session = peer.session ?? .random()
    hello.root = stored.position.root
    hello.entries = UInt64(stored.position.entries)
    hello.bytes = UInt64(stored.position.bytes)
    hello.pushState = stored.pushState
    complete(&hello, for: peer, with: response)
    return hello
  }

  /// Adds what the manifest says, so that a session need not fetch the deadlines.
  private func complete(_ hello: inout Hello, for peer: Hello, with response: PullResponse) {
    hello.deadlines = stored.deadlineSummary
    hello.servedVersion = stored.version
    hello.versionRoot = response.completeRoot
    if peer.pullRequest != nil { hello.pullResponse = response }
  }

  /// - Throws: `SyncProtocolError` for a damaged or missing patch, which makes the client compare instead.
  private func send(_ objects: ArraySlice<StoredPatch.Part>) async throws {
    do {
      for object in objects {
        for part in PatchStream.parts(of: try await object.read()) {
          try await transport.send(PatchStream.message(part))
        }
      }
    } catch {
      let failure = ClientFailure(error)
      guard failure.kind == .verification else { throw error }
      throw SyncProtocolError(.dataLoss, failure.detail)
    }
  }
}

/// Announces the puts that a session has planned to the content before its next read, so that it can join their reads.
///
/// A comparison finds a file's pieces in digest order, so any part of them is scattered over the storage. They are announced
/// together: when the plan has reached the next file, or when the first of them is read.
private final class PlannedReads: SyncSource {
  private struct Unannounced {
    var complete: [[UInt8]] = []
    /// The keys of the last planned file, of which more may follow.
    var lastFile: [[UInt8]] = []

    func isOfLastFile(_ key: [UInt8]) -> Bool {
      lastFile.first.map { DirectoryKey.path(of: $0) == DirectoryKey.path(of: key) } ?? false
    }

    mutating func endFile() { complete += exchange(&lastFile, with: []) }
  }

  private let content: any StoredContent
  private let kind: KeyspaceKind
  private let unannounced = Mutex(Unannounced())
  let pushState: PushState

  init(_ content: any StoredContent, kind: KeyspaceKind, pushState: PushState) {
    self.kind = kind
    self.content = content
    self.pushState = pushState
  }

  var tree: MerkleTree { content.tree }

  func add(_ operations: [PlannedOperation]) {
    unannounced.withLock { keys in
      for operation in operations where operation.change != .delete {
        if !keys.isOfLastFile(operation.key) { keys.endFile() }
        keys.lastFile.append(operation.key)
      }
      if kind == .plain { keys.endFile() }
    }
  }

  func readRecords(from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord])
    throws
  {
    try content.readRecords(from: lower, to: upper, limit: limit, into: &records)
  }

  func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
    let planned = unannounced.withLock { planned in
      if let key = keys.last, Self.isPiece(key), planned.isOfLastFile(key) { planned.endFile() }
      return exchange(&planned.complete, with: [])
    }
    if !planned.isEmpty { try content.expect(planned) }
    try content.readValues(of: keys, visit)
  }

  private static func isPiece(_ key: [UInt8]) -> Bool {
    key.dropFirst(DirectoryKey.path(of: key).count + 1).first == DirectoryKey.pieceTag
  }
}
