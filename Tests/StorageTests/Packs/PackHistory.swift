import Simulator
import StreamDiffCore
import StreamDiffStorage

func pieceKey(_ number: Int) -> [UInt8] {
  bytes("file \(number % 3)") + [0, 2] + SHA256.digest(bytes("\(number)")).bytes
}

extension StateView {
  /// The entries of the default keyspace, if scans, batched reads and single reads agree on them.
  func agreedContent(candidates: [[UInt8]]) throws -> [[UInt8]: [UInt8]]? {
    guard let keyspace = keyspace(named: .default) else { return [:] }
    let page = try scan(in: keyspace, maximumEntries: .max, maximumBytes: .max)
    let content = Dictionary(uniqueKeysWithValues: page.entries.map { ($0.key, $0.value) })
    var visited: [[UInt8]?] = []
    try visitValues(of: candidates, in: keyspace) { visited.append($1.map(Array.init)) }
    let single = try candidates.prefix(4).map { try get($0, in: keyspace) }
    return visited == candidates.map { content[$0] } && single == Array(visited.prefix(4)) ? content : nil
  }
}

/// Random commits, readers and collections of one state with packs, between crashes and on a disk that fills up.
struct PackHistory {
  struct Violation: Error { let detail: String }

  private static let keys = (0..<40).map(pieceKey) + [bytes("no piece")]
  private static let directory = "./state"

  let disk: VirtualDisk
  private(set) var events: Set<String> = []
  private(set) var failedCalls: Set<DiskCall> = []
  private var random: SeededRandom
  /// The content after each commit.
  private var contents: [[[UInt8]: [UInt8]]] = [[:]]
  private var flushed = 0
  private var views: [StateView] = []

  init(seed: UInt64) throws {
    disk = VirtualDisk(seed: seed)
    random = SeededRandom(seed: seed)
    try disk.createDirectory(Self.directory)
  }

  mutating func run(lives: Int = 4) throws {
    for _ in 0..<lives {
      let store = try recover()
      disk.die(after: 10 + random.below(150))
      do {
        for _ in 0..<60 { try step(store) }
      } catch let error as StorageError {
        let isExplained = disk.isDead || !disk.failed.isEmpty || error.code == .noSpace
        guard isExplained, error.code != .damaged else { throw error }
        if disk.isDead { events.insert("died") }
      }
      views = []
      failedCalls.formUnion(disk.failed.map(\.call))
      if random.oneIn(4) { disk.kill() } else { disk.losePower() }
      disk.setCapacity(.max)
    }
    _ = try recover()
  }

  private mutating func recover() throws -> StateStore {
    let engine = try PackedEngine(over: disk.engine(Self.directory), on: disk, packBytes: 16 << 10)
    let store = try StateStore.open(on: engine)
    let index = Int(store.recoveredIndex.rawValue)
    guard index >= flushed else {
      throw Violation(detail: "commit \(flushed) was flushed, and \(index) is left")
    }
    contents.removeLast(contents.count - 1 - index)
    flushed = index
    try check(store.view())
    return store
  }

  private mutating func step(_ store: StateStore) throws {
    guard let collector = PackCollector(of: store) else { throw Violation(detail: "there are no packs") }
    switch random.below(12) {
    case 0: flushed = Int(try store.flush().rawValue)
    case 1: views.append(try store.view())
    case 2: if !views.isEmpty { try check(views.remove(at: random.below(views.count))) }
    case 3, 4: try collect(collector, of: store)
    case 5: if random.oneIn(3) { disk.fill(leaving: random.below(60_000)) } else { disk.setCapacity(.max) }
    default: try commit(to: store)
    }
    if collector.takeWriteFailure() != nil { events.insert("fell back") }
  }

  private mutating func commit(to store: StateStore) throws {
    var content = contents[contents.count - 1]
    let transaction = try store.transaction()
    if let keyspace = try transaction.keyspace(named: .default), random.oneIn(20) {
      try transaction.removeKeyspace(keyspace)
      content = [:]
    } else {
      let keyspace =
        try transaction.keyspace(named: .default) ?? transaction.createKeyspace(.default, kind: .directory)
      for _ in 0...random.below(8) {
        let key = Self.keys[random.below(Self.keys.count)]
        let size = [10, 1500, 2048, 3000, 5000][random.below(5)]
        let value =
          random.oneIn(3) ? random.bytes(size / 2) + Array(repeating: 7, count: size) : random.bytes(size)
        content[key] = random.oneIn(3) ? nil : value
        if content[key] == nil {
          try transaction.delete(key, in: keyspace)
        } else {
          try transaction.put(key, value, in: keyspace)
        }
      }
    }
    // A commit that fails may still be found after the crash.
    contents.append(content)
    try store.commit(transaction, appliedIndex: LogIndex(UInt64(contents.count - 1)), term: Term(1))
  }

  private mutating func collect(_ collector: PackCollector, of store: StateStore) throws {
    let survey = try collector.survey()
    if let damage = survey.damage { throw damage }
    var failure: (any Error)?
    let chosen = survey.packs.filter { _ in random.oneIn(2) }
    // Commits come between the scan for a pack's pieces and their move.
    try collector.rewrite(chosen) {
      do { if failure == nil { try commit(to: store) } } catch { failure = error }
      return failure != nil
    }
    if let failure { throw failure }
    if !chosen.isEmpty { events.insert("moved") }
    try collector.removeRetired()
    if collector.hasRetired {
      guard !views.isEmpty else { throw Violation(detail: "a pack without readers stays") }
      events.insert("kept for a reader")
    }
    for view in views + [try store.view()] { try check(view) }
  }

  private mutating func check(_ view: StateView) throws {
    let found = try view.agreedContent(candidates: Self.keys.shuffled(using: &random))
    guard found == contents[Int(view.index.rawValue)] else {
      throw Violation(detail: "the content differs at commit \(view.index.rawValue)")
    }
  }
}
