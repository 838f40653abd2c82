import StreamDiffCore
import StreamDiffWire

/// A small message of each kind, with every field set.
enum MessageSamples {
  private static let (digest, session) = (Samples.digest, Samples.session)

  static let keyValue: [any WireMessage] = [
    GetRequest(keyspace: "photos", key: [0, 1, 255]),
    GetResponse(value: [9, 8, 7], index: LogIndex(300), kind: .directory),
    GetResponse(value: nil, index: LogIndex(.max), kind: nil),
    PutRequest(key: [1], value: Array(repeating: 7, count: 70), session: session, ordinal: Ordinal(5)),
    PutRequest(keyspace: "a", key: [1], value: [], expectation: .absent),
    PutRequest(keyspace: "a", key: [1], value: [2], expectation: .digest(digest)),
    PutResponse(index: LogIndex(12)),
    ExpireRequest(
      keyspace: "a", key: [1], ttl: TimeToLive(.seconds(9)), session: session, ordinal: Ordinal(2)),
    ExpireRequest(key: [1], ttl: nil),
    ExpireIfRequest(ExpireRequest(key: [1], ttl: TimeToLive(.seconds(9))), expected: digest),
    ExpireResponse(index: LogIndex(14), isFound: true, deadline: .latest),
    DeleteRequest(
      keyspace: "a", key: [1], expectation: .digest(digest), session: session, ordinal: Ordinal(9)),
    DeleteRequest(key: [1]), DeleteResponse(index: LogIndex(13)),
    WatchRequest(keyspace: "k", prefix: [1], after: LogIndex(7), keysOnly: true),
    WatchUpdate(
      index: LogIndex(7),
      events: [
        WatchEvent(key: [1], value: [], index: LogIndex(9)),
        WatchEvent(key: [2], value: nil, index: LogIndex(9)),
      ], isCollapsed: true, hasMore: true),
    ScanRequest(keyspace: "k", prefix: [1], after: [1, 2], limit: 10, keysOnly: true),
    ScanResponse(
      entries: (0..<30).map { .init(key: [UInt8($0 / 2), 1], value: Array(repeating: 1, count: $0)) },
      index: LogIndex(7), kind: .plain),
  ]

  static let files: [any WireMessage] = {
    var view = FileView()
    view.index = LogIndex(7)
    view.version = 2
    view.root = digest
    view.pushState = .running
    var link = FileInfo(path: [97, 255], kind: .link)
    link.mode = 0o777
    link.target = [98]
    link.digest = digest
    link.archive = FileInfo.Archive()
    link.archive?.seconds = -1
    var list = ListRequest(keyspace: "k", path: [97])
    list.after = [97, 47]
    list.limit = 3
    var read = ReadRequest(keyspace: "k", path: [97])
    read.offset = .max
    read.ifDigest = digest
    var backup = RepositoryBackup(repository: "s3://b/p")
    backup.age = .seconds(3)
    backup.interval = .seconds(1)
    backup.failure = "denied"
    let stat = StatResponse(view: view, file: link)
    return [
      StatRequest(keyspace: "k", path: [97]), stat, list,
      ListResponse(view: view, files: [link, FileInfo(path: [97, 47], kind: .directory)]), read,
      ReadResponse(head: stat, data: [1, 2]), BackupRequest(backup), RepositoryBackups([backup, backup]),
    ]
  }()

  static let rollout: [any WireMessage] = {
    var report: MachineReport = MachineReport(name: "web-1")
    report.destination = "/srv"
    report.channel = "stable"
    report.running = MachineReport.Content(version: 1, root: digest)
    report.failure = MachineReport.Failure(.exec, at: report.running, message: "exit 1")
    report.failure?.output = "Traceback\nno such table"
    report.deployFile = .obeyed
    report.migratedVersion = 1
    report.interval = .seconds(300)
    report.download = .init(version: 2, receivedBytes: 10, contentBytes: 20)
    report.certificate = .init(time: 1_800_000_000, isNear: true)
    report.remainingDelay = .seconds(20)
    report.takesRetries = true
    report.retry = 2
    report.turn = TurnReport(place: 3)
    report.turn?.isAlreadyDown = true
    report.isHealthy = false
    report.failingCheck = .init(duration: .seconds(12), output: "connection refused")
    report.warnings = [MachineWarning(.leftBehind, paths: ["db", "uploads/"], hasMore: true)]
    let selection = ReportSelection(names: ["a", "b:/srv"], isSilent: true)
    var page: CollectResponse = CollectResponse()
    page.reports = [HeldReport(report, from: ReporterIdentity(name: "fleet", key: digest), age: .seconds(3))]
    page.reports[0].failedCommand = report.failure
    var query: RolloutQuery = RolloutQuery()
    query.channel = "stable"
    query.awaited = report.running
    var status: RolloutStatus = RolloutStatus(page.reports, versions: [], query)
    status.members = [RolloutStatus.Member(node: 1, address: "h:1")]
    var batches = BatchRollout(
      .returning, to: .init(version: 2, root: digest), on: .stable, policy: BatchPolicy(size: .percent(25)),
      note: VersionNote(session: SessionID(high: 0, low: 0), time: 1, writer: "ci"), at: LogIndex(4))
    batches.cursor.places = 1...2
    batches.halt = .init(.failed, name: "web-1", detail: "exit 1")
    status.batches = [BatchProgress(batches)]
    let machine = MachineKey(page.reports[0], in: .default)
    var batch = ReportBatch(from: DirectoryID(high: 1, low: 2), source: 3)
    batch.standing = .whole
    batch.reports = [.init(page.reports[0], in: .default)]
    batch.orders = [
      MachineOrder(.forget(process: 4, sequence: 5), for: machine, id: 6, age: .seconds(7)),
      MachineOrder(.retry(number: 2, content: report.running, isDone: true), for: machine, id: 8),
    ]
    var receipt = ReportReceipt(source: 9, clock: .seconds(10))
    receipt.orders = batch.orders
    page.orders = batch.orders
    page.source = 9
    page.mirrored = [batch.directory]
    let retry = RetrySelection(names: ["web-1", "b"], channel: "stable")
    return [
      ShareRequest(batch), ShareResponse(receipt), RetryRequest(keyspace: "k", retry, id: 1),
      RetryResponse(retry.select(from: RolloutStatus(page.reports, versions: [], retry.query)).outcome),
      CollectRequest(keyspace: nil, .init(sources: [3, 9], orderDigest: 14)),
      ReportRequest(keyspace: "k", report), ReportResponse(isNameShared: true),
      CollectRequest(keyspace: "k", .init(sources: [], orderDigest: 0)),
      page, RolloutRequest(keyspace: "k", query), RolloutResponse(summaryOf: status),
      RolloutResponse(status.machines), ForgetRequest(keyspace: "k", selection),
      ForgetResponse(selection.outcome(among: page.reports)),
    ]
  }()

  static let group: [any WireMessage] = {
    var status = StatusResponse()
    (status.nodeID, status.leader, status.role) = (NodeID(1), NodeID(2), "follower")
    (status.term, status.commit, status.applied) = (Term(3), LogIndex(40), LogIndex(39))
    (status.isSyncing, status.version) = (true, "0.1.0")
    var keyspace = StatusResponse.KeyspaceStatus()
    (keyspace.name, keyspace.root, keyspace.entries, keyspace.bytes) = ("default", digest, 3, 400)
    (keyspace.kind, keyspace.index) = (.plain, LogIndex(39))
    status.keyspaces = [keyspace, .init()]
    var member = StatusResponse.MemberStatus()
    (member.nodeID, member.address, member.match, member.lag) = (NodeID(1), "h:1", LogIndex(38), 2)
    status.members = [member]
    var session = StatusResponse.SessionStatus()
    (session.peer, session.keyspace, session.isSending) = ("127.0.0.1:5", "default", true)
    (session.inFlight, session.number) = (4, 5)
    status.sessions = [session]
    status.counters = [.init("requests", .max)]
    var verification = VerifyResponse()
    (verification.entry, verification.root) = (EntryID(LogIndex(39), term: Term(3)), digest)
    verification.members = [.init(nodeID: NodeID(1), address: "h:1", root: digest, state: "leader")]
    let new = [PeerAddress(node: NodeID(4), address: "h:4"), PeerAddress(node: NodeID(2), address: "h:2")]
    let changes: [ChangeMembersRequest] = [
      .add(new), .promote(new.map(\.node)), .demote([NodeID(2)]), .remove([NodeID(1)]),
    ]
    var scrub = ScrubResponse()
    (scrub.nodeID, scrub.entries, scrub.bytes, scrub.damageCount) = (NodeID(1), 2, 3, 4)
    scrub.damages = [.init(keyspace: "k", key: [5], detail: "d")]
    var heal = HealResponse()
    (heal.damaged, heal.remainingNames) = ([.init(key: [5], digest: digest)], [[6]])
    return [
      StatusRequest(skipRoots: true), status, StatusResponse(), VerifyRequest(), verification,
      MigrationRequest(keyspace: "a"), MigrationStatus(of: .default), dryRun, DropKeyspaceRequest(),
      DropKeyspaceResponse(), CompactResponse(), ScrubRequest(),
      scrub, heal, HealRequest(keyspace: "k", values: [.init(position: 1, bytes: [2])]),
      ChangeMembersResponse(),
    ] + changes
  }()

  private static var dryRun: MigrationStatus {
    var status = MigrationStatus(of: .default)
    status.plan = MigrationPlan(
      store: "redis://a:1", origin: .store, excluded: [Array("a[b-c]*".utf8)], movesDeadlines: true)
    status.keyCounts = [.init(.excluded, kind: "hash", keys: 3, example: [1])]
    return status
  }

  static let tuning: [any WireMessage] = {
    let settings = [Setting(name: "chunk-max", value: "32KiB"), Setting(name: "rate-max", value: "none")]
    return [
      GetTuningRequest(peer: "127.0.0.1:5"),
      SetTuningRequest(peer: "h", settings: settings, reset: ["level", "codec"], isPersistent: true),
      TuningResponse(
        settings: settings,
        peers: [.init(peer: "h", settings: settings), .init(peer: "[::1]:5", settings: [])],
        sessions: 3),
    ]
  }()

  static let reflection: [any WireMessage] = [
    HealthCheckRequest(service: "streamdiff.v1.KeyValue"), HealthCheckResponse(status: .notServing),
    ReflectionRequest(host: "h", query: .file(named: "a.proto")),
    ReflectionRequest(query: .fileContaining(symbol: "a.B")),
    ReflectionRequest(query: .fileContainingExtension(of: "a.B", number: -7)),
    ReflectionRequest(query: .extensionNumbers(of: "a.B")), ReflectionRequest(query: .services),
    ReflectionResponse(to: ReflectionRequest(host: "h", query: .services), .services(["a", "b"])),
    ReflectionResponse(to: ReflectionRequest(query: .services), .files([[1], [], [2, 3]])),
    ReflectionResponse(to: ReflectionRequest(query: nil), .extensionNumbers(of: "a.B", [-1, 5])),
    ReflectionResponse(to: ReflectionRequest(query: nil), .error(code: 5, message: "nö")),
  ]

  static let peers: [PeerMessage] = {
    let directory = DirectoryID(high: 1, low: 2)
    let entry = EntryID(LogIndex(300), term: Term(4))
    let members = GroupMembers(
      group: GroupID(high: 5, low: 6),
      members: [GroupMember(node: NodeID(1), directory: directory, address: "h:1")])
    let hello = PeerHello(
      node: NodeID(1), directory: directory, process: 9, group: members,
      peers: [PeerAddress(node: NodeID(1), address: "h:1"), PeerAddress(node: NodeID(2), address: "h:2")],
      held: Promise(term: Term(4), through: LogIndex(300)))
    let raft: [Message] = [
      .preVote(VoteRequest(term: Term(5), lastEntry: entry)),
      .preVoteAnswer(VoteAnswer(term: Term(4), requested: Term(5), isGranted: true)),
      .vote(VoteRequest(term: Term(5), lastEntry: entry, isTransfer: true)),
      .voteAnswer(VoteAnswer(term: Term(5), requested: Term(5), isGranted: false)),
      .heartbeat(Heartbeat(term: Term(5), commit: LogIndex(299), round: 7)),
      .heartbeatAnswer(HeartbeatAnswer(term: Term(5), round: 7)),
      .append(
        Append(
          term: Term(5), previous: entry, commit: LogIndex(300),
          entries: [LogEntry(index: LogIndex(301), term: Term(5), payload: [2, 0])])),
      .appendAnswer(AppendAnswer(term: Term(5), .accepted(through: LogIndex(301)))),
      .appendAnswer(AppendAnswer(term: Term(5), .refused(previous: LogIndex(301), candidate: entry))),
      .timeoutNow(Term(5)), .readIndex(ReadID(.max)),
      .readIndexAnswer(ReadIndexAnswer(id: ReadID(7), entry: nil)),
      .readIndexAnswer(ReadIndexAnswer(id: ReadID(7), entry: EntryID(LogIndex(9), term: Term(5)))),
    ]
    let root = RootReport(GroupRoot(entry: entry, digest: digest), isUnjudged: true)
    return [.hello(hello, .bulk), .refusal(PeerRefusal(.foreign, "no")), .promise(hello.held), .root(root)]
      + raft.map { .raft($0) }
  }()

  static let copies: [any WireMessage] = {
    var part = CopyPart()
    part.target = RootReport(GroupRoot(entry: EntryID(LogIndex(300), term: Term(4)), digest: digest))
    part.records = (0..<9).map { CommonRecord(key: [4, UInt8($0)], value: Array(repeating: 9, count: $0)) }
    var request = PatchRequest(keyspace: Samples.photos, from: digest, to: digest)
    request.omitted = [[97], [98, 47]]
    var reply = PatchReply()
    (reply.steps, reply.data) = (3, [1, 2, 3])
    reply.progress = RootPatchProgress(content: 900, output: 10, unaided: 500)
    return [CopyRequest(mark: LogIndex(300)), part, request, reply]
  }()

  static let sync: [SyncMessage] = {
    var hello = Hello(role: .sender, keyspace: Samples.photos)
    (hello.kind, hello.session, hello.root, hello.entries) = (.directory, session, digest, 5)
    (hello.bytes, hello.index, hello.salt, hello.lastOrdinal) = (6, LogIndex(7), .max, Ordinal(9))
    (hello.credit, hello.isCompareOnly) = (10, true)
    hello.pullRequest = PullRequest(wantsOutline: true, takesPatches: true, isSingleRound: false)
    hello.pullRequest?.firstCopyRoom = 1 << 40
    hello.pullRequest?.lastRoot = digest
    hello.pullRequest?.fallback = .noSpace
    hello.pullResponse = PullResponse(isArchive: false, patchSizes: [300])
    hello.pullResponse?.start = PatchPosition(patches: digest, offset: 200)
    var hint = AdaptationHint()
    (hint.decodeBytesPerSecond, hint.applyBytesPerSecond, hint.credit) = (1, 2, 3)
    (hint.chunkMinimum, hint.chunkMaximum) = (4, 5)
    hint.settings = [Setting(name: "level-max", value: "3")]
    var report = AdaptationReport()
    (report.chunk, report.encoding, report.bytesInFlight) = (65536, ChunkEncoding(codec: .zstd, level: -3), 7)
    (report.rtt, report.loss, report.policy, report.reason) = (.milliseconds(20), 0.25, "model", "start")
    let header = ChunkHeader(
      firstOrdinal: Ordinal(77), plainLength: 100_000, codec: .zstd, isNewFrame: true, prefixLength: 512,
      plainCRC: CRC32C(rawValue: 0xdead_beef), wireCRC: CRC32C(rawValue: 1))
    return [
      .hello(hello), .hello(Hello(role: .receiver, keyspace: .default)),
      .expand(Expand(request: 1, source: 0, mode: .tree, runs: [0..<1])),
      .expand(
        Expand(request: 2, source: 1, mode: .keys, runs: [3..<9, 12..<UInt32.max], release: [1, .max])),
      .frontier(Frontier(request: 1, fingerprints: [0, 1, .max, 5], counts: [1, 64, 65, .max], sizes: [4])),
      .frontier(
        Frontier(
          request: 2, sizes: [20], keys: (0..<20).map { KeyDigest(key: [UInt8($0), 5], digest: digest) })),
      .ack(Ack(ordinal: Ordinal(1), index: LogIndex(2), conflicts: 3)),
      .sealResult(
        SealResult(
          index: LogIndex(1), root: digest, entries: 2, bytes: 3, isEqual: true, salt: .max, conflicts: 5)),
      .hint(hint), .report(report),
      .chunk(Chunk(header: header, sequence: 300, rttMilliseconds: 20, isLast: true, payload: [1, 2, 3])),
      .chunk(Chunk(header: header, sequence: 1, isLast: false, payload: Array(repeating: 7, count: 200))),
    ]
  }()
}
