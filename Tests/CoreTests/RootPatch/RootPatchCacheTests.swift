import StreamDiffCore
import Testing

@Suite struct RootPatchCacheTests {
  private func key(_ from: UInt8, _ to: UInt8, in keyspace: UInt32 = 1) -> RootPatchCache.Key {
    RootPatchCache.Key(keyspace: keyspace, from: SHA256.digest([from]), to: SHA256.digest([to]))
  }

  private func header(_ key: RootPatchCache.Key, putBytes: Int = 0) -> RootPatchHeader {
    var totals = RootPatchTotals()
    totals.add(put: DigestRecord(key: [], digest: key.to, valueBytes: putBytes))
    let target = KeyspacePosition(root: key.to, entries: 1, bytes: 100_000)
    return RootPatchHeader(kind: .plain, from: key.from, to: target, totals: totals)
  }

  private func insert(_ keys: [RootPatchCache.Key], bytes: Int = 100, into cache: inout RootPatchCache) {
    for key in keys {
      cache.insert(RootPatch(header: header(key), bytes: Array(repeating: 0, count: bytes)), for: key)
    }
  }

  @Test("a chain is the shortest one, and never leaves its keyspace") func chains() {
    var cache = RootPatchCache(capacity: 1 << 20)
    insert(
      [key(1, 2), key(2, 1), key(2, 3), key(3, 4), key(2, 4), key(4, 5, in: 2), key(5, 6)], into: &cache)
    #expect(cache.chain(key(1, 4))?.map(\.header.to.root) == [key(1, 2).to, key(2, 4).to])
    #expect(cache.chain(key(1, 4), atMost: 1) == nil)
    #expect(cache.chain(key(1, 6)) == nil)
    #expect(cache.chain(key(1, 2, in: 2)) == nil)
    cache.removeKeyspaces(except: [2])
    #expect(cache.chain(key(1, 2)) == nil)
    #expect(cache.chain(key(4, 5, in: 2))?.count == 1)
  }

  @Test("the cache stays within its capacity, and evicts the least recently used") func eviction() {
    var cache = RootPatchCache(capacity: 25_000)
    insert([key(1, 2), key(2, 3)], bytes: 10_000, into: &cache)
    #expect(cache.chain(key(1, 2)) != nil)
    insert([key(3, 4)], bytes: 10_000, into: &cache)
    #expect([key(1, 2), key(2, 3), key(3, 4)].map(cache.knows) == [true, false, true])
    #expect((20_000...25_000).contains(cache.bytes))
  }

  @Test("a patch that does not pay is remembered, and a chain that does not pay is refused") func refusals() {
    var cache = RootPatchCache(capacity: 1 << 20)
    cache.insert(nil, for: key(0, 1))
    #expect(cache.knows(key(0, 1)))
    #expect(cache.chain(key(0, 1)) == nil)
    insert([key(1, 2), key(2, 3), key(3, 4)], bytes: 30_000, into: &cache)
    #expect(cache.chain(key(1, 3))?.count == 2)
    #expect(cache.chain(key(1, 4)) == nil)
  }

  @Test("an older receiver gets only patches without dense frames") func olderReceivers() {
    var cache = RootPatchCache(capacity: 1 << 20)
    let (dense, older) = (key(2, 3), key(1, 3).allowingDense(false))
    insert([key(1, 2)], into: &cache)
    cache.insert(RootPatch(header: header(dense), bytes: [0], hasDenseFrames: true), for: dense)
    #expect(cache.knows(key(1, 2).allowingDense(false)) && !cache.knows(dense.allowingDense(false)))
    #expect(cache.chain(older) == nil)
    insert([dense.allowingDense(false)], into: &cache)
    #expect(cache.chain(older)?.map(\.hasDenseFrames) == [false, false])
    #expect(cache.chain(key(1, 3))?.map(\.hasDenseFrames) == [false, true])
  }

  @Test(
    "an encoding ends when its estimate exceeds the budget or saves too little (MiB)",
    arguments: [
      (2, 2, 2, true), (10, 10, 10, false), (500, 10, 10, true), (500, 18, 18, false), (500, 400, 30, true),
      (500, 400, 40, false),
    ])
  func continuing(putBytes: Int, unaided: Int, output: Int, continues: Bool) {
    let policy = RootPatchPolicy(patchBytes: 32 << 20)
    let header = header(key(1, 2), putBytes: putBytes << 20)
    let estimate = RootPatchProgress(content: putBytes << 20, output: output << 20, unaided: unaided << 20)
    #expect(policy.isWorthContinuing(header, estimate: estimate) == continues)
  }

  @Test(
    "a receiver waits while the rest of the encoding is quicker than a comparison",
    arguments: [
      // MB in all, MB/s, the patch's share of the compressed content in percent, seconds waited
      (4000, 100, 1, 30, true), (4000, 5, 1, 6, false), (4000, 5, 1, 2, true), (60, 10, 95, 1, false),
      (60, 50, 95, 1, true), (10, 1, 95, 4, true), (10, 1, 1, 6, false),
    ])
  func waiting(total: Int, rate: Int, percent: Int, seconds: Int, waits: Bool) {
    var wait = RootPatchWait(targetBytes: total << 20)
    for second in 0...seconds {
      let content = (1 + second * rate) << 20
      let progress = RootPatchProgress(
        content: content, output: content / 200 * percent, unaided: content / 2)
      wait.record(progress, of: total << 20, now: .seconds(second))
    }
    #expect(wait.isWorthwhile(after: .seconds(seconds), now: .seconds(seconds)) == waits)
  }
}
