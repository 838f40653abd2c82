import StreamDiffCore
import Testing

@Suite struct TransferQueueTests {
  @Test("pulls leave an eighth of the slots to others", arguments: [(1, 1), (2, 1), (8, 7), (64, 56)])
  func reserve(limit: Int, pulls: Int) {
    var queue = TransferQueue(limit: limit)
    let started = (1...100).count { queue.add($0, .pull) }
    let others = (101...200).count { queue.add($0, .other) }
    #expect(started == pulls && others == limit - pulls)
  }

  @Test("only the end of a pull helps a waiting pull while pulls have all of their slots")
  func blocking() {
    var queue = TransferQueue(limit: 2)
    _ = (queue.add(1, .pull), queue.add(2, .other))
    #expect(queue.blocking.isEmpty)
    _ = queue.add(3, .pull)
    #expect(queue.blocking == [1])
    _ = queue.add(4, .other)
    #expect(queue.blocking.sorted() == [1, 2])
  }

  @Test("the oldest transfer that may run starts, and no slot stays free", arguments: 0..<20)
  func order(seed: Int) {
    var random = SplitMix64(seed: seed)
    var queue = TransferQueue(limit: .random(in: 1...16, using: &random))
    var running: [(id: UInt64, kind: TransferQueue.Kind)] = []
    var waiting = running
    for id in UInt64(1)...500 {
      let started: UInt64?
      if Int.random(in: 0..<5, using: &random) < 2,
        let gone = (running + waiting).randomElement(using: &random)
      {
        running.removeAll { $0.id == gone.id }
        waiting.removeAll { $0.id == gone.id }
        started = queue.remove(gone.id)
      } else {
        let kind: TransferQueue.Kind = Int.random(in: 0..<4, using: &random) == 0 ? .other : .pull
        waiting.append((id, kind))
        started = queue.add(id, kind) ? id : nil
      }
      let takesPull = running.count { $0.kind == .pull } < queue.pullLimit
      let next = running.count < queue.limit ? waiting.firstIndex { takesPull || $0.kind == .other } : nil
      #expect(started == next.map { waiting[$0].id })
      if let next { running.append(waiting.remove(at: next)) }
      #expect(Set(queue.running.keys) == Set(running.map(\.id)) && queue.waiting.count == waiting.count)
    }
  }

  @Test("a follower delays its PINGs only while its server reports rarely")
  func pace() {
    var pace = WatchPace(now: .zero)
    let silences = [1, 2, 10, 11, 70].map { pace.updated(now: .seconds($0)) }
    #expect(silences == [nil, nil, .seconds(10), .milliseconds(7500), .milliseconds(12_500)])
    let later = (71...80).map { pace.updated(now: .seconds($0)) }
    #expect(later[9] == nil)
  }

  @Test(
    "memory lowers the limits, but not below their floors",
    arguments: [(64 << 20, 1024, 64), (1 << 30, 4096, 64), (16 << 30, 65_536, 512)])
  func memory(bytes: Int, connections: Int, transfers: Int) {
    let budget = MemoryBudget(bytes: bytes)
    #expect(budget.connections == connections && budget.transfers == transfers)
  }
}
