import Simulator
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import Testing

@Suite("A single server with a damaged pack")
struct LostPieceTests {
  /// A server with a versioned keyspace of a few files, and what was pushed to it.
  private struct Site {
    static let name = KeyspaceName("site")!
    static let files = 4

    let disk: VirtualDisk
    let server: SteppedServer
    var random: SeededRandom
    /// The files of each version.
    var versions: [VersionNumber: [FilePiece]] = [:]
    var head: [FilePiece] = []
    /// The stored roots of the keyspace and its history after each change.
    var roots: [[Digest]] = []
    var lostKey: [UInt8]?
    /// Reads that have met the lost piece.
    var damagedReads = (head: 0, older: 0)

    init(seed: Seed) throws {
      let disk = VirtualDisk(seed: seed.number)
      random = SeededRandom(seed: seed.number)
      var configuration = ReplicaConfiguration(directory: "data", on: disk)
      configuration.limits.segmentBytes = 24 << 10
      configuration.limits.versionStep = .init(
        records: UInt16(1 + random.below(8)), bytes: UInt32(1 + random.below(10_000)))
      configuration.scrubPeriod = .seconds(10)
      configuration.openState = { (path, _) throws(StorageError) in
        try StateStore.open(
          on: PackedEngine(over: disk.engine(path), on: disk, packBytes: 8 << 10))
      }
      (self.disk, server) = (disk, try SteppedServer(configuration))
      try server.apply(.featureLevel(.versions))
      try apply(.enable(.directory, note()))
    }

    private mutating func note() -> VersionNote {
      VersionNote(session: SessionID(high: 1, low: random.next()), time: 0, writer: "client")
    }

    @discardableResult
    private func apply(_ action: VersionCommand.Action) throws -> StateMachine.Outcome {
      let outcome = try server.apply(.version(VersionCommand(Self.name, action))).outcome
      if case .refused(let reason) = outcome { throw Broken("a command is refused: \(reason)") }
      return outcome
    }

    /// Replaces some files in a draft, and publishes or discards that.
    mutating func push(_ files: Set<Int>, publishes: Bool = true) throws {
      var (source, operations) = (head, [Operation]())
      for file in files.sorted() {
        let piece = FilePiece(ofFile: file, bytes: 4096, using: &random)
        operations.append(Operation(key: piece.key, change: .put(value: piece.value)))
        if file < head.count {
          operations.append(Operation(key: head[file].key, change: .delete))
          source[file] = piece
        } else {
          source.append(piece)
        }
      }
      let note = note()
      let identity = DraftIdentity(root: SHA256.digest(random.bytes(8)), options: [])
      let opening = DraftOpening(
        session: note.session, kind: .directory, writer: "client", identity: identity)
      guard case .opened(let session) = try apply(.begin(opening)) else { throw Broken("no draft begins") }
      let batch = OperationBatch(
        keyspace: Self.name, kind: .directory, session: note.session, firstOrdinal: session.lastOrdinal + 1,
        fence: session.fence, operations: try EncodedOperations(operations))
      guard case .advanced(let advance) = try server.apply(.draft(batch), places: random.oneIn(2)).outcome
      else {
        throw Broken("a draft is not written")
      }
      try check()
      guard publishes else {
        try apply(.discard(interrupts: true))
        return try settle(with: head)
      }
      let sealed = try #require(try server.apply(.seal(Self.name)).view?.stored)
      let position = try sealed.position(of: try #require(sealed.keyspace(named: Self.name)))
      try apply(
        .publish(
          Publication(
            note: note, fence: session.fence, lastOrdinal: advance.record.lastOrdinal, position: position)))
      try settle(with: source)
    }

    mutating func revert(to number: VersionNumber) throws {
      try apply(.revert(to: .number(number), .any, note()))
      try settle(with: try #require(versions[number]))
    }

    /// The log replays the entries since the last flush.
    mutating func losePower() throws {
      server.kill()
      disk.losePower()
      try server.start()
      try settle(with: head)
    }

    /// Flips a bit in a file of the head.
    mutating func rot(_ file: Int, using random: inout SeededRandom) throws {
      let record = try #require(disk.placedRecords(in: "data/state").first { $0.key == head[file].key })
      disk.rot("data/state/" + record.pack, within: record.range, using: &random)
      lostKey = record.key
    }

    /// Waits for the jobs, after which the head has these files.
    private mutating func settle(with files: [FilePiece]) throws {
      server.run(for: .seconds(2))
      let view = try server.replica.store.view()
      let state = try #require(try view.versionState(of: Self.name))
      guard let number = state.head, state.job == nil, state.draft == nil else {
        throw Broken("a job is stuck")
      }
      (head, versions[number]) = (files, versions[number] ?? files)
      guard versions[number]?.map(\.key) == files.map(\.key) else { throw Broken("no version was published") }
      roots.append(try view.stored.keyspaces.map { try view.stored.position(of: $0).root })
      try check()
    }

    /// Every piece of every retained version reads as it was pushed, except the lost one, which reads as damaged.
    private mutating func check() throws {
      let status = server.replica.status
      if let end = status.failure ?? status.halt ?? status.withdrawal {
        throw Broken("the server has stopped: \(end)")
      }
      let view = try server.replica.store.view()
      for version in try view.versions(of: Self.name) ?? [] {
        let pinned = try #require(try view.pinned(to: version.number, of: Self.name))
        let keyspace = try #require(pinned.keyspace(named: Self.name))
        let files = try #require(versions[version.number])
        guard try pinned.digests(in: keyspace, ranges: [([], nil)]).map(\.key) == files.map(\.key) else {
          throw Broken("\(version.number) lists other pieces")
        }
        for piece in files where piece.key != lostKey {
          guard try pinned.get(piece.key, in: keyspace) == piece.value else {
            throw Broken("\(version.number) is wrong")
          }
        }
        guard let lostKey, files.contains(where: { $0.key == lostKey }) else { continue }
        let errors = [
          #expect(throws: StorageError.self) { try pinned.get(lostKey, in: keyspace) },
          #expect(throws: StorageError.self) { try pinned.values(of: [lostKey], in: keyspace) },
          #expect(throws: StorageError.self) {
            try pinned.scan(in: keyspace, maximumEntries: .max, maximumBytes: .max)
          },
        ]
        guard errors.allSatisfy({ $0?.code == .damaged }) else {
          throw Broken("the lost piece reads as \(errors)")
        }
        if version.replaced == nil { damagedReads.head += 1 } else { damagedReads.older += 1 }
      }
    }
  }

  /// The seed determines the commands, with or without damage.
  private static func history(seed: Seed, rots: Bool) throws -> Site {
    var site = try Site(seed: seed)
    var (random, damage) = (SeededRandom(seed: ~seed.number), SeededRandom(seed: seed.number &+ 1))
    func someFiles() -> Set<Int> { Set((0...random.below(3)).map { _ in random.below(Site.files) }) }
    try site.push(Set(0..<Site.files))
    try site.push(someFiles())
    // A start refuses a damaged piece of an entry that it has to replay.
    _ = try site.server.replica.store.flush()
    let (file, damaged) = (random.below(Site.files), try #require(site.versions.keys.max()))
    if rots { try site.rot(file, using: &damage) }
    if random.oneIn(2) { try site.push(someFiles().union([file]), publishes: false) }
    try site.push(someFiles().union([file]))
    try site.revert(to: damaged)
    for _ in 0..<12 {
      switch random.below(6) {
      case 0: try site.losePower()
      case 1: try site.push(someFiles(), publishes: false)
      case 2, 3: try site.push(someFiles())
      default:
        let retained = try site.server.replica.store.view().versions(of: Site.name)
        try site.revert(to: try #require(retained?.randomElement(using: &random)).number)
      }
    }
    return site
  }

  @Test("pushes, discards and reverts go on over a rotten piece, with the roots of an undamaged server")
  func rottenPiece() throws {
    for seed in Seed.chosen(count: 50) {
      do {
        let (damaged, whole) = (
          try Self.history(seed: seed, rots: true),
          try Self.history(seed: seed, rots: false)
        )
        guard damaged.roots == whole.roots else { throw Broken("damage has changed a root") }
        #expect(damaged.damagedReads.head > 0 && damaged.damagedReads.older > 0)
      } catch {
        Issue.record("seed \(seed): \(error); \(seed.replay("LostPieceTests"))")
        return
      }
    }
  }

  @Test(
    "no new pack takes the name of a missing one, so that it can be put back",
    arguments: ["data/state", "data/wal"])
  func missingPack(directory: String) throws {
    let disk = VirtualDisk(seed: 1)
    var random = SeededRandom(seed: 1)
    var configuration = ReplicaConfiguration(directory: "data", on: disk)
    configuration.openState = { (path, _) throws(StorageError) in
      try StateStore.open(on: PackedEngine(over: disk.engine(path), on: disk))
    }
    let server = try SteppedServer(configuration)
    let pieces = (0..<2).map { FilePiece(ofFile: $0, bytes: 128 << 10, using: &random) }
    func put(_ piece: FilePiece) throws {
      let operations = try EncodedOperations([Operation(key: piece.key, change: .put(value: piece.value))])
      try server.apply(
        .operations(OperationBatch(keyspace: Site.name, kind: .directory, operations: operations)))
    }
    try put(pieces[0])
    try server.stop()
    disk.kill()
    let name = try #require(disk.packs(in: directory).last)
    let bytes = disk.contents(directory + "/" + name)
    disk.erase(directory + "/" + name)

    try server.start()
    try put(pieces[1])
    #expect(disk.packs(in: directory).count == 1 && disk.packs(in: directory) != [name])
    disk.plant(directory + "/" + name, bytes)
    server.kill()
    disk.kill()
    try server.start()
    let view = try server.replica.store.view()
    let keyspace = try #require(view.keyspace(named: Site.name))
    for piece in pieces { #expect(try view.get(piece.key, in: keyspace) == piece.value) }
  }
}
