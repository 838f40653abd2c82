import Simulator
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import Testing

/// The files that give the directory `data` an earlier format or layout.
struct FormerDirectory: Sendable {
  private static let names: [String] = ["format"] + DataDirectory.formatCompanions

  let files: [String: String]

  init(format: Int, _ companions: [String: String] = [:]) {
    files = companions.merging(["format": "streamdiff data \(format)"]) { first, _ in first }
  }

  static func raised(mode: String) -> [String: String] {
    Self(format: 12, ["mode": mode, "layout": "packs", "history-layout": "packs"]).files
  }

  static func files(on disk: VirtualDisk) -> [String: String] {
    let lines = names.map { ($0, String(decoding: disk.contents("data/" + $0).dropLast(), as: UTF8.self)) }
    return Dictionary(uniqueKeysWithValues: lines.filter { !$0.1.isEmpty })
  }

  func plant(on disk: VirtualDisk) {
    for name in Self.names { disk.erase("data/" + name) }
    for (name, line) in files { disk.plant("data/" + name, Array("\(line)\n".utf8)) }
  }
}

@Suite("Raising the data format and the feature level")
struct FormatUpgradeTests {
  private static let formers: [FormerDirectory] = [
    FormerDirectory(format: 1),
    FormerDirectory(format: 8, ["mode": "alone"]),
    FormerDirectory(format: 9, ["mode": "alone", "layout": "packs"]),
    FormerDirectory(format: 10, ["mode": "alone", "layout": "packs"]),
    FormerDirectory(format: 11, ["mode": "alone", "history-layout": "database"]),
  ]
  private static let key: [UInt8] = [1]

  private static func write(_ change: Operation.Change) throws -> Command {
    let operations = try EncodedOperations([Operation(key: key, change: change)])
    return .operations(OperationBatch(keyspace: .default, kind: .plain, operations: operations))
  }

  /// Makes the directory of a single server that has one key, no feature level and no packs.
  private static func disk(with former: FormerDirectory) throws -> VirtualDisk {
    let disk = VirtualDisk(seed: 1)
    var configuration = ReplicaConfiguration(directory: "data", on: disk)
    configuration.baselineLevel = .base
    configuration.limits.segmentBytes = 24 << 10
    let server = try SteppedServer(configuration)
    try server.apply(write(.put(value: [7])))
    try server.stop()
    disk.kill()
    former.plant(on: disk)
    return disk
  }

  private static func configuration(on disk: VirtualDisk) -> ReplicaConfiguration {
    var configuration = ReplicaConfiguration(directory: "data", on: disk)
    configuration.limits.segmentBytes = 24 << 10
    configuration.openState = { (path, _) throws(StorageError) in
      try StateStore.open(on: PackedEngine(over: disk.engine(path), on: disk, keepsFormat: true))
    }
    return configuration
  }

  private func value(on server: SteppedServer) throws -> [UInt8]? {
    let result = try server.replica.store.get(Self.key, in: .default, blocking: true)
    guard case .found(let value, _) = result else { return nil }
    return value
  }

  private func expectRaised(_ server: SteppedServer, on disk: VirtualDisk) {
    #expect(FormerDirectory.files(on: disk) == FormerDirectory.raised(mode: "alone"))
    #expect(server.replica.store.packsHistory)
    #expect(server.replica.store.featureLevel == .baseline)
  }

  @Test("a new server has the baseline format, and logs the level once")
  func newDirectory() throws {
    let disk = VirtualDisk(seed: 1)
    let server = try SteppedServer(Self.configuration(on: disk))
    expectRaised(server, on: disk)
    #expect(server.replica.status.applied == LogIndex(2))
    server.kill()
    disk.losePower()
    try server.start()
    expectRaised(server, on: disk)
    #expect(server.replica.status.applied == LogIndex(3))
  }

  @Test("a crash at any point of the raise loses nothing", arguments: formers, [false, true])
  func crash(former: FormerDirectory, losesPower: Bool) throws {
    let original = try Self.disk(with: former)
    var seen: Set<[String: String]> = []
    for calls in 0..<50 {
      let disk = original.copy()
      disk.die(after: calls)
      (try? SteppedServer(Self.configuration(on: disk)))?.kill()
      if losesPower { disk.losePower() } else { disk.kill() }
      seen.insert(FormerDirectory.files(on: disk))
      let server = try SteppedServer(Self.configuration(on: disk))
      expectRaised(server, on: disk)
      #expect(try value(on: server) == [7])
    }
    #expect(seen.count > 2 && seen.isSuperset(of: [former.files, FormerDirectory.raised(mode: "alone")]))
  }

  @Test("a server on a full disk serves in its format, and raises it when there is room", arguments: formers)
  func fullDisk(former: FormerDirectory) throws {
    let disk = try Self.disk(with: former)
    disk.fill(leaving: 0)
    let server = try SteppedServer(Self.configuration(on: disk))
    server.run(for: .seconds(3))
    #expect(try server.replica.leads && value(on: server) == [7])
    let error = #expect(throws: ReplicaError.self) { try server.apply(.dropKeyspace(.default, id: 1)) }
    #expect(error?.code == .readOnly && error?.detail.contains("cannot raise data") == true)
    #expect(FormerDirectory.files(on: disk) == former.files)
    #expect(!server.replica.store.usesPacks && server.replica.store.featureLevel == .base)

    disk.setCapacity(.max)
    server.run(for: .seconds(3))
    expectRaised(server, on: disk)
    #expect(try value(on: server) == [7])
  }

  @Test("below the disk floor, the level waits for a command that requires it")
  func belowFloor() throws {
    let disk = try Self.disk(with: FormerDirectory(format: 1))
    disk.setCapacity(1 << 30)
    var configuration = Self.configuration(on: disk)
    configuration.diskFloor = 2 << 30
    let server = try SteppedServer(configuration)
    let deletion = try server.apply(Self.write(.delete))
    #expect(try server.replica.store.featureLevel == .base && value(on: server) == nil)
    let keyspace = try #require(server.replica.store.keyspace(named: .default))
    let drop = try server.apply(.dropKeyspace(.default, id: keyspace.id))
    #expect(drop.index == deletion.index + 2 && server.replica.store.keyspaces.isEmpty)
    expectRaised(server, on: disk)
  }

  @Test("a level above the baseline is logged right before the first command that requires it")
  func laterLevel() throws {
    var configuration = Self.configuration(on: VirtualDisk(seed: 1))
    configuration.baselineLevel = .drop
    let server = try SteppedServer(configuration)
    let before = server.replica.status.applied
    #expect(server.replica.store.featureLevel == .drop)
    let command = Command.seal(KeyspaceName.default.deadlines)
    #expect(try server.apply(command).index == before + 2)
    #expect(try server.apply(command).index == before + 3)
    #expect(server.replica.store.featureLevel == command.requiredLevel)
  }
}
