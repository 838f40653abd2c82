import StreamDiffCore
import StreamDiffStorage

/// What happens to a state with history in packs, by the name that a run prints. In 200 seeds, each of them happens.
package enum PackedVersionEvent: String, CaseIterable, Sendable {
  case savedInPlace = "a replaced piece left in its pack"
  case restoredInPlace = "an old piece restored without a copy"
  case sharedMove = "a move of a place that several records share"
  case moveDuringTransaction = "a place moved between a transaction's read and its commit"
  case shareDuringMove = "a place shared between a collection's scan and its move"
  case healingDuringTransaction = "a place healed between a transaction's read and its commit"
  case rottenOldPiece = "a rotten bit in an old piece, found and healed"
  case sharedInDamagedPack = "a place shared in a pack that is known to be damaged"
  case heldPack = "a dead pack kept for a view"
  case powerCut = "a power cut with old pieces in packs"
  case diskDeath = "a disk that died within a commit, a collection or a healing"
  case raisedFormat = "a state with versions raised to history in packs"
}

/// One state that applies the log of a `VersionedSite` between power cuts, with collections and healings in the middle of its
/// transactions, and commits in the middle of its collections.
package struct PackedVersionHistory {
  private typealias Event = PackedVersionEvent

  private static let directory = "./state"

  package private(set) var counts: [PackedVersionEvent: Int] = [:]
  private let disk: VirtualDisk
  private var site: VersionedSite
  private var random: SeededRandom
  /// If not, the state has format 4, whose history is not in packs.
  private var packsHistory: Bool
  private var views: [StateView] = []
  /// Whether the flushed state may name a rotten piece.
  private var mayBeDamaged = false

  private var records: [PlacedRecord] { disk.placedRecords(in: Self.directory) }

  package init(seed: Seed) throws {
    disk = VirtualDisk(seed: seed.number)
    site = try VersionedSite(seed: ~seed.number)
    random = SeededRandom(seed: seed.number)
    packsHistory = seed.number % 4 != 3
    try disk.createDirectory(Self.directory)
  }

  package mutating func run(lives: Int = 4) throws {
    for life in 0..<lives {
      let store = try recover()
      disk.die(after: 20 + random.below(300))
      do {
        for _ in 0..<40 { try step(store) }
      } catch let error as StorageError where disk.isDead && error.code != .damaged {
        count(.diskDeath)
      }
      views = []
      if random.oneIn(4) {
        disk.kill()
      } else {
        if records.contains(where: \.isOld) { count(.powerCut) }
        disk.losePower()
      }
      if !packsHistory, life == 1 {
        packsHistory = true
        count(.raisedFormat)
      }
    }
    _ = try recover()
  }

  private mutating func count(_ event: Event) { counts[event, default: 0] += 1 }

  private mutating func recover() throws -> StateStore {
    let base = try disk.engine(Self.directory)
    if !packsHistory {
      let batch = base.makeBatch()
      let (formatKey, format): ([UInt8], [UInt8]) = ([4, 0], [4, 0, 0, 0])
      formatKey.withUnsafeBytes { key in format.withUnsafeBytes { batch.put(key, $0) } }
      try base.write(batch, .stateFormat)
    }
    let engine = try PackedEngine(over: base, on: disk, packBytes: 12 << 10, keepsFormat: !packsHistory)
    let store = try StateStore.open(on: engine)
    if mayBeDamaged { try healDurably(store) }
    try check(store.view())
    return store
  }

  private mutating func step(_ store: StateStore) throws {
    switch random.below(16) {
    case 0: _ = try store.flush()
    case 1: views.append(try store.view())
    case 2: try checkSpace(of: store)
    case 3, 4: try collect(store, commitsMeanwhile: true)
    case 5, 6, 7:
      try apply(to: store, racing: .moveDuringTransaction) { try $0.collect(store, commitsMeanwhile: false) }
    case 8: try damage(store)
    default: try apply(to: store)
    }
    guard packsHistory || !records.contains(where: \.isOld) else {
      throw Broken("a state of the former format has an old piece in a pack")
    }
  }

  // MARK: Commits

  /// Applies the next command of the log.
  /// - Parameter race: counted if `beforeCommit` has changed a place that the transaction shares.
  /// - Returns: the records that have got the place of an existing one.
  @discardableResult
  private mutating func apply(
    to store: StateStore, racing race: Event? = nil, beforeCommit: (inout Self) throws -> Void = { _ in }
  ) throws -> [PlacedRecord] {
    let index = store.appliedIndex + 1
    if index.rawValue > site.log.count { try site.advance() }
    var machine = StateMachine()
    var transaction = try store.transaction()
    _ = try machine.apply(site.log[Int(index.rawValue) - 1], at: index, to: &transaction)
    let read = Set(records.map(\.place))
    try beforeCommit(&self)
    let before = records
    try store.commit(transaction, appliedIndex: index, term: Term(1))
    let (known, places) = (Set(before), Set(before.map(\.place)))
    let shared = records.filter { !known.contains($0) && places.contains($0.place) }
    for record in shared { count(record.isOld ? .savedInPlace : .restoredInPlace) }
    if let race, shared.contains(where: { !read.contains($0.place) }) { count(race) }
    return shared
  }

  // MARK: Collections

  private mutating func collect(_ store: StateStore, commitsMeanwhile: Bool) throws {
    guard let collector = PackCollector(of: store) else { throw Broken("the state has no packs") }
    let survey = try collector.survey()
    if let damage = survey.damage { throw damage }
    let chosen = survey.packs.filter { _ in !random.oneIn(3) }
    let (before, names) = (records, Set(chosen.map { PlacedRecord.name(ofPack: Int($0.number)) }))
    var failure: (any Error)?
    try collector.rewrite(chosen) {
      guard commitsMeanwhile, failure == nil else { return failure != nil }
      do {
        if try apply(to: store).contains(where: { names.contains($0.pack) }) { count(.shareDuringMove) }
      } catch { failure = error }
      return failure != nil
    }
    if let failure { throw failure }
    try collector.removeRetired()
    if collector.hasRetired, !views.isEmpty { count(.heldPack) }
    if !commitsMeanwhile {
      guard Set(records.map(\.place)).count == Set(before.map(\.place)).count else {
        throw Broken("a move has made several copies of a shared piece")
      }
      let moved = before.filter { names.contains($0.pack) }
      if Set(moved.map(\.place)).count < moved.count { count(.sharedMove) }
    }
    for view in views { try check(view) }
    if random.oneIn(2) { views = [] }
    try check(store.view())
  }

  /// A survey counts each place once.
  private func checkSpace(of store: StateStore) throws {
    let places = Set(records.map(\.place))
    for pack in try PackCollector(of: store)?.survey().packs ?? [] {
      let name = PlacedRecord.name(ofPack: Int(pack.number))
      let live = places.filter { $0.pack == name }.reduce(0) { $0 + $1.range.count }
      guard pack.liveBytes == live else {
        throw Broken("\(name) has \(live) live bytes, and a survey finds \(pack.liveBytes)")
      }
    }
  }

  // MARK: Damage

  /// Flips a bit, applies one command, and heals the piece before or after its commit.
  private mutating func damage(_ store: StateStore) throws {
    _ = try store.flush()
    guard let rotten = records.randomElement(using: &random) else { return }
    (views, mayBeDamaged) = ([], true)
    disk.rot(Self.directory + "/" + rotten.pack, within: rotten.range, using: &random)
    if random.oneIn(2) {
      try apply(to: store, racing: .healingDuringTransaction) { try $0.heal(store) }
    } else {
      guard try !damagedValues(in: store).isEmpty else { throw Broken("a search misses a rotten piece") }
      try store.recheckDamage()
      guard !store.knownDamage.files.isEmpty else { throw Broken("a damaged pack names no file") }
      if try apply(to: store).contains(where: { $0.pack == rotten.pack }) { count(.sharedInDamagedPack) }
    }
    try healDurably(store)
    if rotten.isOld { count(.rottenOldPiece) }
    try check(store.view())
  }

  private func damagedValues(in store: StateStore) throws -> [DamagedValue] {
    var (search, found) = (DamageSearch(in: VersionedSite.name), [DamagedValue]())
    while !search.isComplete { found += try search.read(store.view()) }
    return found
  }

  private func heal(_ store: StateStore) throws {
    let values = try damagedValues(in: store).flatMap { damaged in
      site.pieces.filter { $0.key == damaged.entry.key }.map { (damaged: damaged, bytes: $0.value) }
    }
    _ = try store.heal(values)
  }

  private mutating func healDurably(_ store: StateStore) throws {
    try heal(store)
    _ = try store.flush()
    mayBeDamaged = false
    try store.recheckDamage()
    let known = store.knownDamage
    guard known.files.isEmpty, known.packs.isEmpty else { throw Broken("damage outlasts its healing") }
  }

  // MARK: Checks

  /// The view has the entries and roots of a state without packs, and reads each version as that does.
  private func check(_ view: StateView) throws {
    guard view.index > .zero else { return }
    let expected = site.views[Int(view.index.rawValue) - 1]
    for keyspace in expected.stored.keyspaces {
      guard try view.stored.position(of: keyspace) == expected.stored.position(of: keyspace),
        try view.stored.entries(of: keyspace) == expected.stored.entries(of: keyspace)
      else { throw Broken("keyspace \(keyspace.name) differs at entry \(view.index.rawValue)") }
    }
    for version in try expected.versions(of: VersionedSite.name) ?? [] {
      guard let pinned = try view.pinned(to: version.number, of: VersionedSite.name),
        let model = try expected.pinned(to: version.number, of: VersionedSite.name),
        let keyspace = model.keyspace(named: VersionedSite.name)
      else { throw Broken("\(version.number) is missing") }
      let entries = try model.entries(of: keyspace).reversed()
      var values: [[UInt8]?] = []
      try pinned.visitValues(
        of: entries.map(\.key) + [[0]], in: keyspace, hashesPacked: view.index.rawValue % 2 == 0
      ) {
        values.append($1.map(Array.init))
      }
      guard values == entries.map(\.value) + [nil] else {
        throw Broken("\(version.number) differs at entry \(view.index.rawValue)")
      }
    }
  }
}

extension EntryView {
  fileprivate func entries(of keyspace: KeyspaceRecord) throws -> [ScanPage.Entry] {
    try scan(in: keyspace, maximumEntries: .max, maximumBytes: .max).entries
  }
}
