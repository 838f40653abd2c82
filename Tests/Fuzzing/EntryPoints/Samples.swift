import StreamDiffCore

/// Valid values that the seeds are made of.
enum Samples {
  static let digest = Digest(bytes: (1...32).map { UInt8($0) })!
  static let session = SessionID(high: 0x0102_0304_0506_0708, low: 0x090a_0b0c_0d0e_0f10)
  static let photos = KeyspaceName("photos")!

  static let operations: [Operation] = [
    Operation(key: [1], change: .put(value: [])),
    Operation(key: Array("user/000001".utf8), expectation: .absent, change: .put(value: Array("value".utf8))),
    Operation(
      key: [0, 255], expectation: .digest(digest), change: .put(value: Array(repeating: 7, count: 200))),
    Operation(key: [9], change: .delete),
    Operation(key: Array(repeating: 3, count: 300), expectation: .digest(digest), change: .delete),
  ]

  static func encoded(_ operations: [Operation]) -> EncodedOperations {
    // The samples are within every bound.
    try! EncodedOperations(operations)
  }

  static let operationRuns: [[UInt8]] =
    operations.map { encoded([$0]).bytes } + [[], encoded(operations).bytes, encoded(withPieces).bytes]

  private static let withPieces: [Operation] = operations.flatMap { operation -> [Operation] in
    [Operation(key: [97, 0, 2] + digest.bytes, change: operation.change), operation]
  }

  static let commandValues: [Command] = [
    .noop, .createKeyspace(.default, .plain), .createKeyspace(photos, .directory), .seal(photos),
    .operations(OperationBatch(keyspace: .default, kind: .plain, operations: .none)),
    .operations(
      OperationBatch(
        keyspace: .default, kind: .plain, session: session, firstOrdinal: Ordinal(7),
        operations: encoded(operations))),
    .operations(
      OperationBatch(
        keyspace: photos, kind: .directory, session: session, firstOrdinal: Ordinal(.max - 2),
        operations: encoded(Array(operations.prefix(2))))),
    .operations(
      OperationBatch(
        keyspace: .default, kind: .plain, session: session, operations: encoded(Array(operations.prefix(1))))
    ).stamped(at: LogTime(milliseconds: 9)),
    .openSession(SessionOpening(session, writes: WriterRequest(KeyspaceName("site")!, writer: "me"))),
    .leave(WriterLeave(KeyspaceName("site")!, session: session, fence: LogIndex(3))),
    .openSession(SessionOpening(session)), .openSession(SessionOpening(session, resumes: true)),
    .operations(
      OperationBatch(
        keyspace: .default, kind: .plain, session: session, firstOrdinal: Ordinal(2), fence: LogIndex(9),
        operations: encoded(operations))),
    .expireSessions(
      SessionExpiry(
        now: LogTime(milliseconds: 99), idleSince: LogTime(milliseconds: 50), usedBefore: LogIndex(11),
        forgetBefore: LogTime(milliseconds: 20))),
    .members(
      GroupMembers(
        group: GroupID(high: 1, low: 2),
        members: (1...3).map {
          GroupMember(node: NodeID($0), directory: DirectoryID(high: 3, low: $0), address: "host-\($0):7400")
        })),
    .featureLevel(.drop), .dropKeyspace(photos, id: 2),
    .migration(
      MigrationCommand(
        .start(
          MigrationRecord(
            id: MigrationID(high: 1, low: 2),
            plan: MigrationPlan(store: "etcd://a:1", origin: .store, skipped: [[1]]),
            home: MigrationHome(nil, inode: 3))),
        in: .default, epoch: .zero)),
    .control(ControlUpdate(key: ControlKey(kind: .mirror, keyspace: photos), expected: [1], value: [2, 3])),
    .migration(
      MigrationCommand(
        .start(
          MigrationRecord(
            id: MigrationID(high: 1, low: 3),
            plan: MigrationPlan(
              store: "redis://a:1", origin: .group, excluded: [Array("a?*".utf8)], movesDeadlines: true),
            home: MigrationHome(nil, inode: 3))),
        in: photos, epoch: .zero)),
    .migration(
      MigrationCommand(
        .amend(excluded: [Array("[^a]".utf8)], movesDeadlines: true), in: .default, epoch: .zero)),
  ]

  static let commands = commandValues.map { $0.encode() }

  static let commandLogs: [[UInt8]] = [
    Array(commands.map { Shape.parts.part($0) }.joined()),
    Array((commands + commands.reversed()).map { Shape.parts.part($0) }.joined()),
    Shape.parts.part(commands[5]),
  ]

  static let leafRecords: [MerkleTree.LeafRecord] = {
    var records: [MerkleTree.LeafRecord] = []
    MapContent.numbered(300).tree.forEachLeaf { records.append($0) }
    return Array(records.prefix(4)) + [MerkleTree().leaf(covering: [UInt8]().span)]
  }()
}
