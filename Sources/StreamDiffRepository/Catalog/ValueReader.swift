import DequeModule
import StreamDiffCore
import Synchronization

/// Reads the values of one content from the storage. It joins neighbouring blocks into one request, and fetches ahead what
/// the caller has announced or is reading in sequence.
final class ValueReader: Sendable {
  private struct BlockID: Hashable, Comparable {
    let layer: Int
    let number: Int

    static func < (lhs: Self, rhs: Self) -> Bool { (lhs.layer, lhs.number) < (rhs.layer, rhs.number) }
  }

  private typealias Fetch = Task<[Int: [UInt8]], any Error>

  private struct State {
    var fetches: [BlockID: Fetch] = [:]
    /// Blocks that will be read, in that order, and their set.
    var expected: Deque<BlockID> = []
    var isExpected: Set<BlockID> = []
    /// Blocks that were fetched ahead and have not been used yet.
    var ahead: Set<BlockID> = []
    /// The blocks of `ahead` that have arrived. In the cache, used blocks would displace them.
    var arrived: [BlockID: [UInt8]] = [:]
    /// For each layer, the blocks that were last read without a gap.
    var streaks: [Int: Range<Int>] = [:]
    var isCancelled = false
  }

  /// Blocks that are read in sequence before the following ones are fetched unannounced.
  private static let streakBlocks = 32
  /// Announcements beyond this number of blocks are dropped.
  private static let expectedBlocks = 1 << 16

  private let readers: [LayerReader]
  /// The most blocks that are fetched ahead.
  private let aheadBlocks: Int
  private let state = Mutex(State())

  init(_ readers: [LayerReader]) {
    self.readers = readers
    aheadBlocks = readers.map(\.aheadBlocks).min() ?? 0
  }

  deinit { cancel() }

  /// Makes present and later reads throw `CancellationError`.
  func cancel() {
    let fetches = state.withLock { state in
      exchange(&state, with: State(isCancelled: true)).fetches.values
    }
    for fetch in fetches { fetch.cancel() }
  }

  var isCancelled: Bool { state.withLock { $0.isCancelled } }

  func expect(_ places: [MergedIndex.Place]) {
    let blocks = Set(places.compactMap(Self.block)).sorted()
    state.withLock { state in for block in blocks { Self.expect(block, &state) } }
  }

  private static func expect(_ block: BlockID, _ state: inout State) {
    guard state.expected.count < expectedBlocks, !state.ahead.contains(block),
      state.isExpected.insert(block).inserted
    else { return }
    state.expected.append(block)
  }

  private static func block(of place: MergedIndex.Place) -> BlockID? {
    place.value.bytes == 0 ? nil : BlockID(layer: place.layer, number: place.value.block)
  }

  /// Returns the checked values in the order of `places`. It holds few blocks at a time, however scattered they are. Blocks.
  func values(at places: [MergedIndex.Place], keys: [[UInt8]]) throws -> [[UInt8]] {
    var values = [[UInt8]](repeating: [], count: places.count)
    var users: [BlockID: [Int]] = [:]
    for (index, place) in places.enumerated() {
      if let block = Self.block(of: place) { users[block, default: []].append(index) }
    }
    let needed = users.keys.sorted()
    state.withLock { noteUse(of: needed, &$0) }
    for (position, block) in needed.enumerated() {
      let plain = try self.plain(block, then: needed[(position + 1)...])
      for index in users[block] ?? [] {
        values[index] = Array(places[index].value.extracted(from: plain))
      }
    }
    for (index, digest) in SHA256.digests(of: values).enumerated() {
      try places[index].value.check(digest, key: keys[index])
    }
    return values
  }

  private func noteUse(of blocks: [BlockID], _ state: inout State) {
    for block in blocks {
      state.isExpected.remove(block)
      let streak = state.streaks[block.layer] ?? 0..<0
      if streak.contains(block.number) { continue }
      let start = streak.upperBound == block.number ? streak.lowerBound : block.number
      state.streaks[block.layer] = start..<block.number + 1
    }
    // Reading ahead by at most half of a streak bounds the share of wasted bytes.
    for layer in Set(blocks.map(\.layer)) {
      guard let streak = state.streaks[layer], streak.count >= Self.streakBlocks else { continue }
      let window = min(streak.count / 2, aheadBlocks)
      // Moving the window with every block would cost a request for each.
      if state.ahead.contains(BlockID(layer: layer, number: streak.upperBound + window / 2)) { continue }
      let end = min(streak.upperBound + window, readers[layer].table.values.blockCount)
      for number in streak.upperBound..<end { Self.expect(BlockID(layer: layer, number: number), &state) }
    }
  }

  private func plain(_ block: BlockID, then following: ArraySlice<BlockID>) throws -> [UInt8] {
    enum Found {
      case cached([UInt8])
      case fetching(Fetch)
    }
    let found: Found = try state.withLock { state in
      guard !state.isCancelled else { throw CancellationError() }
      let cached = release(block, &state) ?? readers[block.layer].cachedBlock(block.number)
      let isMissed = cached == nil && state.fetches[block] == nil
      // What was fetched ahead for nothing must not stop later fetches. A single look back, such as at a page of a file's
      // list, keeps the window: moving it would evict blocks before they are used.
      if isMissed {
        let unused = state.ahead.filter { state.fetches[$0] == nil && (!following.isEmpty || $0 < block) }
        for other in unused { _ = release(other, &state) }
      }
      // Waiting until much of the window is free keeps requests large.
      if isMissed || state.ahead.count <= aheadBlocks * 2 / 3 {
        startFetches(of: isMissed ? block : nil, then: following, &state)
      }
      if let cached { return .cached(cached) }
      guard let fetch = state.fetches[block] else { preconditionFailure("a missing block is being fetched") }
      return .fetching(fetch)
    }
    switch found {
    case .cached(let plain): return plain
    case .fetching(let fetch):
      let blocks = try CodecThreads.block { try await fetch.value }
      guard let plain = blocks[block.number] else { preconditionFailure("a fetch returns all its blocks") }
      return plain
    }
  }

  /// Takes a block out of the window.
  /// - Returns: the block if it has arrived. It is then in the cache.
  private func release(_ block: BlockID, _ state: inout State) -> [UInt8]? {
    state.ahead.remove(block)
    guard let plain = state.arrived.removeValue(forKey: block) else { return nil }
    readers[block.layer].cache(plain, asBlock: block.number)
    return plain
  }

  private func keep(_ plain: [UInt8], as block: BlockID) {
    state.withLock { state in
      if state.ahead.contains(block) {
        state.arrived[block] = plain
      } else {
        readers[block.layer].cache(plain, asBlock: block.number)
      }
    }
  }

  private func startFetches(of missed: BlockID?, then following: ArraySlice<BlockID>, _ state: inout State) {
    var wanted: Set<BlockID> = missed.map { [$0] } ?? []
    var upcoming = following.prefix(aheadBlocks)
    while state.ahead.count < aheadBlocks {
      let block: BlockID
      if let next = upcoming.popFirst() {
        block = next
      } else if following.count <= aheadBlocks, let next = state.expected.popFirst() {
        guard state.isExpected.remove(next) != nil else { continue }
        block = next
      } else {
        break
      }
      guard block != missed, state.fetches[block] == nil, state.arrived[block] == nil,
        readers[block.layer].cachedBlock(block.number) == nil
      else { continue }
      wanted.insert(block)
      state.ahead.insert(block)
    }
    var runs: [(layer: Int, run: BlockRun)] = []
    for block in wanted.sorted() {
      let packs = readers[block.layer].table.values
      if runs.last?.layer == block.layer, runs[runs.count - 1].run.add(block.number, of: packs) { continue }
      var run = BlockRun()
      _ = run.add(block.number, of: packs)
      runs.append((block.layer, run))
    }
    for (layer, run) in runs {
      let blocks = run.blocks.map { BlockID(layer: layer, number: $0) }
      let fetch = CodecThreads.start { [weak self, reader = readers[layer]] in
        defer { self?.state.withLock { state in for block in blocks { state.fetches[block] = nil } } }
        let plain = try await reader.blocks(run)
        for (number, bytes) in plain { self?.keep(bytes, as: BlockID(layer: layer, number: number)) }
        return plain
      }
      for block in blocks { state.fetches[block] = fetch }
    }
  }
}
