import StreamDiffCore
import Testing

@Suite struct EntryPatchQueueTests {
  private let near = NodeID(2)
  private let far = NodeID(3)

  private func batch(_ ordinal: UInt64) -> OperationBatch {
    OperationBatch(keyspace: .default, kind: .plain, firstOrdinal: Ordinal(ordinal), operations: .none)
  }

  @Test("each recipient takes a patch once, so a resend has none")
  func takenOnce() {
    var queue = EntryPatchQueue()
    queue.add([1], of: batch(1), for: [near, far], now: .zero)
    queue.add([2], of: batch(2), for: [far], now: .zero)
    let taken = [(1, near), (1, near), (2, near), (2, far), (1, far)].map { queue.take(batch($0), for: $1) }
    #expect(taken == [[1], nil, nil, [2], [1]])
    let isWaiting = queue.hasPatches(for: far, now: .zero)
    #expect(!isWaiting && queue.bytes == 0)
  }

  @Test("discarding the patches of one recipient keeps those of the others")
  func discarded() {
    var queue = EntryPatchQueue()
    queue.add([1], of: batch(1), for: [near, far], now: .zero)
    queue.add([2, 2], of: batch(2), for: [far], now: .zero)
    queue.discard(for: far)
    let isWaiting = queue.hasPatches(for: far, now: .zero)
    #expect(!isWaiting && queue.bytes == 1)
    let taken = [far, near].map { queue.take(batch(1), for: $0) }
    #expect(taken == [nil, [1]] && queue.bytes == 0)
  }

  @Test("the oldest patches leave when memory is full or their time is over")
  func bounded() {
    var queue = EntryPatchQueue()
    let patch = [UInt8](repeating: 0, count: 1 << 20)
    for ordinal in UInt64(1)...70 { queue.add(patch, of: batch(ordinal), for: [far], now: .zero) }
    #expect(queue.bytes == EntryPatchQueue.maximumBytes)
    let sizes = [6, 7].map { queue.take(batch($0), for: far)?.count }
    #expect(sizes == [nil, patch.count])
    let isWaiting = queue.hasPatches(for: far, now: EntryPatchQueue.lifetime + .seconds(1))
    #expect(!isWaiting && queue.bytes == 0)
  }
}
