private import DequeModule

/// The last plain bytes of a stream of chunks, whether compressed or not. Both ends keep the same bytes, and a new
/// frame may refer to as many of them as its header states.
@safe struct PlainHistory: ~Copyable, @unchecked Sendable {  // one owner of both allocations
  /// The length of the longest prefix.
  let capacity: Int
  /// A ring buffer.
  private let memory: UnsafeMutableRawBufferPointer
  /// The offset of the next byte to write.
  private var end = 0
  /// How many bytes are known: the longest prefix at this point.
  private(set) var count = 0
  /// Whole chunks that came after what `memory` has: copied only when somebody wants them.
  private var chunks: Deque<[UInt8]> = []
  private var chunkBytes = 0
  /// A copy of the prefix: a frame refers to it until it ends, while `memory` is overwritten. Most streams never need
  /// it.
  private var frozen: UnsafeMutableRawBufferPointer?

  init(capacity: Int) {
    self.capacity = capacity
    unsafe memory = .allocate(byteCount: capacity, alignment: 16)
  }

  deinit {
    unsafe memory.deallocate()
    unsafe frozen?.deallocate()
  }

  /// Arrays that may be kept: of small ones, the memory would be mostly their heads.
  private static let maximumChunks = 64

  /// Appends a chunk that exists as an array, without a copy. Such chunks take at most `capacity` and one more.
  mutating func append(_ chunk: [UInt8]) {
    if chunks.count >= Self.maximumChunks { gather() }
    chunks.append(chunk)
    chunkBytes += chunk.count
    while let first = chunks.first, chunkBytes - first.count >= capacity {
      chunkBytes -= first.count
      chunks.removeFirst()
    }
    count = min(count + chunk.count, capacity)
  }

  /// Copies the chunks that are arrays.
  private mutating func gather() {
    guard !chunks.isEmpty else { return }
    for chunk in exchange(&chunks, with: []) { unsafe write(chunk.span.bytes) }
    chunkBytes = 0
  }

  mutating func append(_ bytes: RawSpan) {
    gather()
    write(bytes)
    count = min(count + bytes.byteCount, capacity)
  }

  private mutating func write(_ bytes: RawSpan) {
    let new = bytes.extracting(last: capacity)
    let first = min(new.byteCount, capacity - end)
    unsafe new.withUnsafeBytes { new in
      unsafe UnsafeMutableRawBufferPointer(rebasing: memory[end...]).copyMemory(
        from: UnsafeRawBufferPointer(rebasing: new[..<first]))
      unsafe memory.copyMemory(from: UnsafeRawBufferPointer(rebasing: new[first...]))
    }
    end = (end + new.byteCount) % capacity
  }

  /// Copies the last `length` bytes, at most `count`, to an address that stays valid until the next call.
  mutating func freeze(_ length: Int) -> UnsafeRawBufferPointer {
    precondition(length <= count, "a prefix of \(length) bytes out of \(count)")
    guard length > 0 else { return unsafe UnsafeRawBufferPointer(start: nil, count: 0) }
    gather()
    let target =
      unsafe frozen ?? UnsafeMutableRawBufferPointer.allocate(byteCount: capacity, alignment: 16)
    unsafe frozen = target
    unsafe copy(length, to: target)
    return unsafe UnsafeRawBufferPointer(rebasing: target[..<length])
  }

  /// Copies the last bytes, at most `limit` of them.
  mutating func last(_ limit: Int) -> [UInt8] {
    gather()
    let length = min(limit, count)
    return unsafe [UInt8](unsafeUninitializedCapacity: length) { target, written in
      unsafe copy(length, to: UnsafeMutableRawBufferPointer(target))
      written = length
    }
  }

  /// Copies the last `length` bytes: in two parts, where they wrap around the end of the ring.
  private func copy(_ length: Int, to target: UnsafeMutableRawBufferPointer) {
    let start = (end - length + capacity) % capacity
    let first = min(length, capacity - start)
    unsafe target.copyMemory(from: UnsafeRawBufferPointer(rebasing: memory[start..<start + first]))
    unsafe UnsafeMutableRawBufferPointer(rebasing: target[first...]).copyMemory(
      from: UnsafeRawBufferPointer(rebasing: memory[..<(length - first)]))
  }
}
