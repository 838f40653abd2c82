import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// What a `ReplicaHistory` with packs does beside its other commands: it pushes and deletes pieces, and collects packs.
struct PackWorkload {
  typealias Placed = (command: Command, places: PlacedPieces?)

  private static let keyspace = KeyspaceName("tree")!
  private static let keys = (0..<24 as Range<UInt8>).map {
    Array("file".utf8) + [0, 2] + SHA256.digest([$0]).bytes
  }

  /// Commands whose pieces are written, and that are not proposed yet.
  private var waiting: [Placed] = []
  private(set) var events: Set<String> = []

  static func configure(_ configuration: inout ReplicaConfiguration, on disk: VirtualDisk) {
    configuration.openState = { (path, _) throws(StorageError) in try open(path, on: disk) }
  }

  static func open(_ path: String, on disk: VirtualDisk) throws(StorageError) -> StateStore {
    try StateStore.open(on: engine(over: disk.engine(path), on: disk))
  }

  static func engine(over base: any StateEngine, on disk: VirtualDisk) throws(StorageError) -> PackedEngine {
    try PackedEngine(over: base, on: disk, packBytes: 8 << 10)
  }

  /// - Returns: `nil` if another command is to be proposed. Places may be old, also from an earlier process.
  mutating func next(
    for replica: SteppedReplica, on disk: VirtualDisk, after model: ModelState,
    using random: inout SeededRandom
  ) throws -> Placed? {
    if random.oneIn(8) { disk.fill(leaving: random.below(random.oneIn(2) ? 4000 : 50_000)) }
    defer { disk.setCapacity(.max) }
    switch random.below(20) {
    case 0, 1: try collect(replica, on: disk, using: &random)
    case 2: replica.compact { _ in }
    case 3 where replica.store.featureLevel >= .drop:
      return model.keyspaces[Self.keyspace].map { (.dropKeyspace(Self.keyspace, id: $0.id), nil) }
    case 4..<14:
      let batch = OperationBatch(
        keyspace: Self.keyspace, kind: .directory, operations: try operations(&random))
      let places = random.oneIn(5) ? nil : replica.place(batch)
      if places != nil { events.insert("placed") }
      waiting.append((.operations(batch), places))
      if waiting.count > 3 || !random.oneIn(4) { return waiting.remove(at: random.below(waiting.count)) }
    default: break
    }
    return nil
  }

  mutating func note(_ calls: [DiskCall]) {
    if calls.contains(.change(.packLink)) { events.insert("linked") }
    if calls.contains(.change(.packMove)) { events.insert("moved") }
    if calls.contains(.change(.packRemove)) { events.insert("removed") }
  }

  private func operations(_ random: inout SeededRandom) throws -> EncodedOperations {
    try EncodedOperations(
      (0..<2).map { _ in
        let value =
          random.oneIn(3) ? random.bytes(100) + Array(repeating: 7, count: 2900) : random.bytes(3100)
        return Operation(
          key: Self.keys[random.below(Self.keys.count)], expectation: random.oneIn(4) ? .absent : .any,
          change: random.oneIn(4) ? .delete : .put(value: value))
      })
  }

  private mutating func collect(
    _ replica: SteppedReplica, on disk: VirtualDisk, using random: inout SeededRandom
  )
    throws
  {
    guard let collector = PackCollector(of: replica.store) else { throw Broken("the state has no packs") }
    do throws(StorageError) {
      let survey = try collector.survey()
      if let damage = survey.damage { throw damage }
      try collector.rewrite(survey.packs.filter { _ in random.oneIn(2) })
      try collector.removeRetired()
    } catch {
      if error.code == .noSpace { events.insert("no space to collect") }
      guard error.code != .damaged, disk.isDead || !disk.failed.isEmpty || error.code == .noSpace else {
        throw Broken("a collection failed: \(error)")
      }
    }
  }
}
