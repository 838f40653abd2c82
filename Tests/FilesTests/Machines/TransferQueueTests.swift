import StreamDiffCore
import Testing
@testable import CoreSupport
import StreamDiffFiles

@Suite struct TransferQueueTests {
  private func crowd(_ version: Int) throws -> TransferQueue.Crowd {
    let name: String = "app"
    return TransferQueue.Crowd(keyspace: try #require(KeyspaceName(name)), version: "v\(version)")
  }

  @Test(
    "long pulls leave an eighth of the slots to short ones, and both leave an eighth to others",
    arguments: [(1, 1, 0), (2, 1, 0), (4, 2, 1), (64, 48, 8)])
  func reserve(limit: Int, long: Int, short: Int) throws {
    var queue = TransferQueue(limit: limit)
    let longPulls = (1...100).count { queue.add($0, .longPull) }
    let shortPulls = try (101...200).count { queue.add(UInt64($0), .shortPull(try crowd($0))) }
    let others = (201...300).count { queue.add($0, .other) }
    #expect(longPulls == long && shortPulls == short)
    #expect(others == limit - long - short)
  }

  @Test("no crowd keeps another crowd or a push waiting", arguments: [4, 64], 0..<4)
  func crowds(limit: Int, index: Int) throws {
    let (slow, fast) = (try crowd(1), try crowd(2))
    let kinds: [TransferQueue.Kind] = [.light(slow), .shortPull(slow), .comparison(slow), .longPull]
    var queue = TransferQueue(limit: limit)
    let started = (1...2000).count { queue.add($0, kinds[index]) }
    #expect(started == (kinds[index].isLight ? 896 : queue.longPullLimit))
    for kind: TransferQueue.Kind in [.light(fast), .shortPull(fast), .comparison(fast), .other] {
      #expect(queue.admits(kind))
    }
  }

  @Test("a pull that finds a patch passes its slot on, and overtakes nobody to get it back")
  func change() throws {
    var queue = TransferQueue(limit: 2)
    _ = (queue.add(1, .longPull), queue.add(2, .longPull))
    let started = queue.change(1, to: .light(try crowd(1)))
    let again = queue.change(1, to: .longPull)
    #expect(started == [2] && again == nil)
    #expect(queue.kind(of: 1)?.isLight == true)
  }

  @Test("only the end of a pull helps a waiting pull while pulls have all of their slots")
  func blocking() throws {
    var queue = TransferQueue(limit: 2, lightLimit: 1)
    _ = (queue.add(1, .longPull), queue.add(2, .other), queue.add(3, .light(try crowd(1))))
    #expect(queue.blocking.isEmpty)
    _ = queue.add(4, .longPull)
    #expect(queue.blocking == [1])
    _ = queue.add(5, .other)
    #expect(queue.blocking.sorted() == [1, 2])
    _ = queue.add(6, .light(try crowd(2)))
    #expect(queue.blocking.sorted() == [1, 2, 3])
  }

  @Test(
    "each kind starts in order and within the limits, and all transfers get their turn", arguments: 0..<20)
  func order(seed: Int) throws {
    var random = SplitMix64(seed: seed)
    var queue = TransferQueue(limit: .random(in: 1...16, using: &random), lightLimit: 9)
    var kinds: [TransferQueue.Kind] = [.longPull, .other]
    for group in try (1...2).map(crowd) { kinds += [.light(group), .shortPull(group), .comparison(group)] }
    var waiting: [(id: UInt64, kind: TransferQueue.Kind)] = []
    var running: [UInt64] = []
    func remove(_ gone: UInt64) {
      running.removeAll { $0 == gone }
      waiting.removeAll { $0.id == gone }
      for id in queue.remove(gone) {
        let kind = queue.kind(of: id)
        let oldest = waiting.first { $0.kind == kind }
        #expect(oldest?.id == id)
        waiting.removeAll { $0.id == id }
        running.append(id)
      }
    }
    for id in UInt64(1)...300 {
      let known = running + waiting.map(\.id)
      if Int.random(in: 0..<5, using: &random) < 2, let gone = known.randomElement(using: &random) {
        remove(gone)
      } else if let kind = kinds.randomElement(using: &random) {
        if queue.add(id, kind) { running.append(id) } else { waiting.append((id, kind)) }
      }
      let pulls = queue.slots.values.count { $0.isPull }
      let needlessWaits = waiting.count { queue.admits($0.kind) }
      #expect(queue.slots.count <= queue.limit && queue.light.count <= 9)
      #expect(pulls <= queue.pullLimit && needlessWaits == 0)
    }
    while let id = running.first { remove(id) }
    #expect(waiting.isEmpty)
  }

  @Test("a comparison is short if little is missing, unless an encoder has found the change large")
  func shortPulls() {
    #expect(PullCost.isShort(fromBytes: 0, toBytes: 1 << 20, isKnownLarge: true))
    #expect(PullCost.isShort(fromBytes: 1 << 30, toBytes: 1 << 30, isKnownLarge: false))
    #expect(PullCost.isShort(fromBytes: .max, toBytes: 1 << 30, isKnownLarge: false))
    #expect(!PullCost.isShort(fromBytes: 0, toBytes: 1 << 30, isKnownLarge: false))
    #expect(!PullCost.isShort(fromBytes: 1 << 30, toBytes: 1 << 30, isKnownLarge: true))
  }

  @Test("a pinned patch counts once, until its last pull ends, and a tiny one always fits")
  func pinnedPatches() {
    let ids = ["1", "2", "3"].compactMap { (digit: String) in Digest(hex: String(repeating: digit, count: 64))
    }
    let all = PinnedPatches.maximumBytes
    var pinned = PinnedPatches()
    var fits = [
      pinned.pin(ids[0], bytes: all), pinned.pin(ids[0], bytes: all), pinned.pin(ids[1], bytes: 100),
    ]
    for _ in 0..<2 {
      pinned.release(ids[0])
      fits.append(pinned.pin(ids[2], bytes: all))
    }
    #expect(fits == [true, true, true, false, true])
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
