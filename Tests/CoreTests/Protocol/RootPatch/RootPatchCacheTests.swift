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

  @Test("a rough patch is in no chain, and goes when the server's own arrives") func rough() {
    var cache = RootPatchCache(capacity: 1 << 20)
    insert([key(1, 2).rough, key(2, 3)], into: &cache)
    #expect(!cache.knows(key(1, 2)) && cache.chain(key(1, 2)) == nil && cache.chain(key(1, 3)) == nil)
    #expect(cache.chain(key(1, 2).rough)?.count == 1)
    insert([key(1, 2)], into: &cache)
    #expect(!cache.knows(key(1, 2).rough))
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

  @Test("a partial patch serves only receivers that leave out the same paths") func partialPatches() {
    var cache = RootPatchCache(capacity: 1 << 20)
    let whole = key(1, 2)
    func omitting(_ paths: String...) -> RootPatchCache.Key {
      .init(
        keyspace: whole.keyspace, from: whole.from, to: whole.to, omitting: Set(paths.map { Array($0.utf8) }))
    }
    insert([omitting("a", "b")], into: &cache)
    #expect(cache.chain(omitting("b", "a"))?.count == 1)
    #expect([whole, omitting("a"), omitting("ab")].allSatisfy { cache.chain($0) == nil && !cache.knows($0) })
  }
}
