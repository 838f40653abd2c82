import StreamDiffCore
import Testing
import StreamDiffFiles

@Suite struct FirstCopyTests {
  private let root = SHA256.digest([1])

  private func ask(
    _ demand: inout FirstCopyDemand, _ pull: UInt64, in keyspace: UInt32 = 1, resuming: Bool = false
  )
    -> FirstCopyDemand.Answer
  {
    demand.ask(for: root, in: keyspace, by: pull, isResuming: resuming)
  }

  private func patch(_ key: RootPatchCache.Key, bytes: Int) -> RootPatch {
    let target = KeyspacePosition(root: key.to, entries: 1, bytes: 100_000)
    let header = RootPatchHeader(kind: .directory, from: key.from, to: target, totals: RootPatchTotals())
    return RootPatch(header: header, bytes: Array(repeating: 0, count: bytes))
  }

  @Test("a lone machine never waits, and only a second one starts the encoder") func demand() {
    var demand = FirstCopyDemand()
    #expect(ask(&demand, 1) == .compare)
    // The same pull asks again after it has waited for a slot.
    #expect(ask(&demand, 1) == .compare)
    #expect(ask(&demand, 9, in: 2) == .compare)
    demand.end(1)
    #expect(ask(&demand, 2) == .encodeForLater)
    #expect(ask(&demand, 3) == .wait)
    demand.end(2)
    #expect(ask(&demand, 4) == .wait)
    for pull: UInt64 in [3, 4, 4] { demand.end(pull) }
    #expect(ask(&demand, 5) == .encodeForLater)
  }

  @Test("a machine with half a patch waits for a server that has lost it") func resuming() {
    var demand = FirstCopyDemand()
    #expect(ask(&demand, 1, resuming: true) == .wait)
  }

  @Test("only the first content of a keyspace is encoded unasked, unless it is small") func prepared() {
    let content = KeyspacePosition(root: root, entries: 1000, bytes: 100_000_000)
    #expect(FirstCopy.isPrepared(content, after: []) && FirstCopy.isPrepared(content, after: [.empty]))
    #expect(!FirstCopy.isPrepared(content, after: [.empty, content]))
    #expect(!FirstCopy.isPrepared(KeyspacePosition(root: root, entries: 10, bytes: 50_000), after: []))
  }

  @Test("a small server that serves one download is not idle") func idle() {
    #expect(FirstCopy.isIdle(load: 0.05, processors: 2) && !FirstCopy.isIdle(load: 0.6, processors: 2))
    #expect(FirstCopy.isIdle(load: 0.6, processors: 16))
  }

  @Test("the patch and the files must both fit") func room() {
    let content = KeyspacePosition(root: root, entries: 1000, bytes: 100_000_000)
    #expect(FirstCopy.suits(content, patchBytes: 10_000_000, room: 125_000_000))
    #expect(!FirstCopy.suits(content, patchBytes: 30_000_000, room: 125_000_000))
    #expect(!FirstCopy.suits(content, room: 0))
    #expect(!FirstCopy.suits(KeyspacePosition(root: root, entries: 10, bytes: 50_000), room: 125_000_000))
  }

  @Test("a first copy needs no base, and pays only if the content shrinks") func policy() {
    var policy = RootPatchPolicy(patchBytes: .max)
    let content = KeyspacePosition(root: root, entries: 1000, bytes: 200 << 20)
    var totals = RootPatchTotals()
    totals.add(put: DigestRecord(key: [], digest: root, valueBytes: content.bytes))
    let header = RootPatchHeader(
      kind: .directory, from: KeyspacePosition.empty.root, to: content, totals: totals)
    let text = RootPatchProgress(content: content.bytes, output: 40 << 20, unaided: 40 << 20)
    let weights = RootPatchProgress(content: content.bytes, output: 190 << 20, unaided: 190 << 20)
    #expect(
      !policy.isWorthEncoding(from: .empty, to: content) && !policy.isWorthContinuing(header, estimate: text))
    policy.isFirstCopy = true
    #expect(
      policy.isWorthEncoding(from: .empty, to: content) && policy.isWorthContinuing(header, estimate: text))
    #expect(!policy.isWorthContinuing(header, estimate: weights))
  }

  @Test("first copies and the patches of updates do not evict each other from the cache") func eviction() {
    var cache = RootPatchCache(capacity: 20_000)
    let update = RootPatchCache.Key(keyspace: 1, from: SHA256.digest(Array("old".utf8)), to: root)
    let copies = (0..<200).map {
      RootPatchCache.Key(keyspace: 1, from: KeyspacePosition.empty.root, to: SHA256.digest([UInt8($0)]))
    }
    cache.insert(patch(update, bytes: 10_000), for: update)
    for key in copies { cache.insert(patch(key, bytes: 0), for: key) }
    #expect(cache.knows(update) && cache.knows(copies[199]) && !cache.knows(copies[0]))
    cache.withdraw { $0.isFirstCopy }
    #expect(cache.knows(update) && !cache.knows(copies[199]) && cache.bytes >= 10_000)
  }

  @Test("no update waits for a first copy") func lanes() {
    let copies = (1...2).map {
      EncodingLane(keyspace: $0, isPartial: false, isFirstCopy: true, putBytes: 1 << 30)
    }
    let update = EncodingLane(keyspace: 1, isPartial: false, putBytes: 1 << 30)
    #expect(
      update.mayStart(isAwaited: true, beside: copies) && update.mayStart(isAwaited: false, beside: copies))
    #expect(!update.sharesQueue(with: copies[0]))
    let third = EncodingLane(keyspace: 3, isPartial: false, isFirstCopy: true)
    #expect(
      !third.mayStart(isAwaited: true, beside: copies) && !third.mayStart(isAwaited: false, beside: [update]))
  }

  @Test("a pull that goes without a first copy reports no fallback", arguments: [false, true])
  func route(isNextTree: Bool) {
    var destination = PullRoute.Destination()
    destination.isNextTree = isNextTree
    var route = PullRoute(takesPatches: true, isSingleRound: true)
    route.step(.scanned(destination))
    #expect(route.wantsPatches == isNextTree)
    route.step(.greeted(PullRoute.Greeting(ChangePlan.Target(root), .comparison(nil))))
    #expect(route.action == .fetch && route.fallback == nil)
  }
}
