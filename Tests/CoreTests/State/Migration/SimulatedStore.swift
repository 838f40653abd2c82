import StreamDiffCore

/// A store with one key, which can fail over with lost writes, be restored, and evict.
struct SimulatedStore {
  enum Fault: CaseIterable { case failover, restore, eviction }

  /// Everything that replicas and backups contain.
  struct Content {
    var value: [UInt8] = []
    var epoch = LogIndex.zero
    var receipts: [MigrationSimulation.Write] = []
    var mark: StoreMark?
  }

  var content = Content() { didSet { past.append(oldValue) } }
  private(set) var server = StoreObservation.Server(id: 0, policy: .noEviction, evictedKeys: 0)
  private(set) var faults: [Fault] = []
  /// Every former content, also of branches that a fault has abandoned.
  private var past: [Content] = []

  var incarnation: String { "\(server.id)" }

  mutating func suffer(_ fault: Fault, using random: inout SplitMix64) {
    faults.append(fault)
    switch fault {
    case .failover:
      let lag = Int.random(in: 0...6, using: &random)
      replace(with: past.suffix(lag).first)
    case .restore: replace(with: past.randomElement(using: &random))
    case .eviction:
      configure(.allKeys)
      content.value = []
      server.evictedKeys += 1
      if Bool.random(using: &random) { configure(.noEviction) }
    }
  }

  /// - Returns: the mark that the store held.
  mutating func raiseMark(from least: StoreMark?, to next: StoreMark) -> StoreMark? {
    let held = content.mark
    if held.map({ $0 >= least ?? $0 && $0 < next }) ?? (least == nil) { content.mark = next }
    return held
  }

  private mutating func configure(_ policy: StoreObservation.Server.Policy) {
    server.policy = policy
    server.reconfigurations += 1
  }

  /// The successor of a server that has evicted also evicts. Otherwise it would have no trace of the eviction, which would
  /// look like a client's deletion.
  private mutating func replace(with former: Content?) {
    if let former { content = former }
    server = .init(
      id: server.id + 1, policy: faults.contains(.eviction) ? .allKeys : .noEviction, evictedKeys: 0)
  }
}
