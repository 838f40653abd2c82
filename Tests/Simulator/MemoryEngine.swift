public import StreamDiffStorage
import Synchronization

/// The durable part of a `MemoryEngine`: what a crash leaves.
public final class EngineImage: Sendable {
  struct State: Sendable {
    /// The records at the last flush.
    var durable = MemoryTable()
    /// Batches since the last flush, oldest first.
    var unflushed: [[MemoryTable.Change]] = []
    /// Whether an engine has the image open.
    var isOpen = false
    /// Rises with each crash: calls of older engines fail.
    var life = 0
    var digest = RunDigest()
    /// What the engine has now; see `MemoryTable.content`.
    var content: UInt64 = 0
  }

  let state = Mutex(State())

  public init() {}

  /// A digest of all batches so far, in order.
  var digest: RunDigest { state.withLock { $0.digest } }

  /// Tells apart what replicas have applied.
  var content: UInt64 { state.withLock { $0.content } }

  /// An image with the same content that no engine has open.
  func copy() -> EngineImage {
    let copy = EngineImage()
    let found = state.withLock { $0 }
    copy.state.withLock { ($0.durable, $0.unflushed) = (found.durable, found.unflushed) }
    return copy
  }

  /// An image of what the engine has now, as if it had been flushed.
  func current() -> EngineImage {
    let current = EngineImage()
    let found = state.withLock { $0 }
    current.state.withLock { state in
      state.durable = found.durable
      for batch in found.unflushed { state.durable.apply(batch) }
    }
    return current
  }

  /// Simulates the end of the process. Batches that no flush covers are lost, except some of the oldest, since an
  /// engine may write files by itself.
  public func crash(using random: inout some RandomNumberGenerator) {
    let count = state.withLock { $0.unflushed.count }
    let kept = Bool.random(using: &random) ? 0 : Int.random(in: 0...count, using: &random)
    state.withLock { state in
      for batch in state.unflushed.prefix(kept) { state.durable.apply(batch) }
      state.unflushed = []
      state.isOpen = false
      state.life += 1
    }
  }
}

/// Faults that a test injects into an engine's calls.
public struct EngineFaults: Sendable {
  /// Runs before each write. If it throws, the write fails, which is final.
  public var onWrite: @Sendable (ChangePoint) throws(StorageError) -> Void = { _ in }
  /// Runs before each flush. If it throws, the flush fails, which is final.
  public var onFlush: @Sendable (SyncPoint) throws(StorageError) -> Void = { _ in }
  /// Runs before each read of a record. If it throws, the read fails.
  public var onRead: @Sendable (_ key: [UInt8]) throws(StorageError) -> Void = { _ in }
  /// Whether a flush has an effect. It reports success in any case.
  public var flushes: @Sendable (SyncPoint) -> Bool = { _ in true }
  /// Whether memory holds the records of a read.
  public var isCached: @Sendable () -> Bool = { true }

  public init() {}
}

/// A state engine in memory. A crash loses what no flush covers.
public final class MemoryEngine: StateEngine {
  private struct Current: Sendable {
    var table: MemoryTable
    /// The first failed write or flush.
    var failure: StorageError?
  }

  public let path: String
  let faults: EngineFaults
  private let image: EngineImage
  private let life: Int
  private let current: Mutex<Current>

  /// - Throws: `.locked` while another engine has the image open.
  public init(
    _ path: String, opening image: EngineImage, faults: EngineFaults = EngineFaults()
  ) throws(StorageError) {
    (self.path, self.image, self.faults) = (path, image, faults)
    let found: (table: MemoryTable, life: Int)? = image.state.withLock { state in
      guard !state.isOpen else { return nil }
      state.isOpen = true
      // The engine has no log of its own: an orderly close loses unflushed batches too.
      state.unflushed = []
      state.content = state.durable.content
      return (state.durable, state.life)
    }
    guard let found else { throw StorageError(.locked, path: path, "another engine has it") }
    life = found.life
    current = Mutex(Current(table: found.table))
  }

  deinit {
    image.state.withLock { state in
      if state.life == life { state.isOpen = false }
    }
  }

  public var latest: any EngineReads { MemoryReads(engine: self, table: nil, isCached: false) }
  public var cached: any EngineReads { MemoryReads(engine: self, table: nil, isCached: true) }
  public func readView() -> any EngineReads { MemoryReads(engine: self, table: table, isCached: false) }
  public func makeBatch() -> any EngineBatch { MemoryBatch() }

  var table: MemoryTable { current.withLock { $0.table } }

  public func write(_ batch: any EngineBatch, _ point: ChangePoint) throws(StorageError) {
    guard let batch = batch as? MemoryBatch else { preconditionFailure("a batch of another engine") }
    try final { () throws(StorageError) in
      try faults.onWrite(point)
      let changes = batch.changes(to: table)
      try change { state in
        state.unflushed.append(changes)
        state.digest.fold(unordered: changes) { digest, change in
          digest.fold(change.key)
          if let value = change.value { digest.fold(value) }
        }
        state.content = current.withLock { current in
          current.table.apply(changes)
          return current.table.content
        }
      }
    }
  }

  public func flush(_ point: SyncPoint) throws(StorageError) {
    try final { () throws(StorageError) in
      try faults.onFlush(point)
      guard faults.flushes(point) else { return }
      try change { state in
        state.durable = table
        state.unflushed = []
      }
    }
  }

  /// Changes records on disk, as another program does that knows nothing of what they mean. `nil` removes one.
  package func alter(_ records: [(key: [UInt8], value: [UInt8]?)]) throws(StorageError) {
    let batch = makeBatch()
    for (key, value) in records { if let value { batch.put(key, value) } else { batch.delete(key) } }
    try write(batch, .stateBatch)
    try flush(.stateFlush)
  }

  public func startCompaction() {}
  public func checkBackground() {}

  private func final(_ body: () throws(StorageError) -> Void) throws(StorageError) {
    if let failure = current.withLock({ $0.failure }) { throw failure }
    do throws(StorageError) {
      try body()
    } catch {
      current.withLock { $0.failure = error }
      throw error
    }
  }

  private func change(_ body: (inout EngineImage.State) -> Void) throws(StorageError) {
    let isOurs = image.state.withLock { state in
      guard state.life == life else { return false }
      body(&state)
      return true
    }
    guard isOurs else { throw StorageError(.io, path: path, "the process has died") }
  }
}

private struct MemoryReads: EngineReads {
  let engine: MemoryEngine
  /// `nil` for the latest records.
  let table: MemoryTable?
  let isCached: Bool

  var path: String { engine.path }

  func read(
    _ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer) throws(StorageError) -> Void
  ) throws(StorageError) -> Bool {
    try engine.faults.onRead(Array(key))
    guard !isCached || engine.faults.isCached() else {
      throw StorageError(.notCached, path: path, "by a test")
    }
    guard let value = (table ?? engine.table).value(of: Array(key)) else { return false }
    try lend(value, body)
    return true
  }

  func iterator(below upper: [UInt8]?) -> any EngineIterator {
    MemoryIterator(engine, table ?? engine.table, below: upper)
  }

  private func lend(
    _ bytes: [UInt8], _ body: (UnsafeRawBufferPointer) throws(StorageError) -> Void
  ) throws(StorageError) {
    try bytes.withUnsafeBufferPointer { (buffer) throws(StorageError) in
      try body(UnsafeRawBufferPointer(buffer))
    }
  }
}

private final class MemoryIterator: EngineIterator {
  private let engine: MemoryEngine
  private let table: MemoryTable
  private let upper: [UInt8]?
  private var position: MemoryTable.Position
  private var failure: StorageError?
  /// Bytes lent by `key` and `value`, until the next move.
  private var lent: [UnsafeMutableRawBufferPointer] = []

  init(_ engine: MemoryEngine, _ table: MemoryTable, below upper: [UInt8]?) {
    self.upper = upper
    (self.engine, self.table) = (engine, table)
    position = table.end
  }

  deinit { release() }

  func seek(_ key: UnsafeRawBufferPointer) {
    failure = nil
    move(to: table.position(of: Array(key)))
  }

  func next() {
    precondition(isValid, "no record to move on from")
    move(to: table.position(after: position))
  }

  var isValid: Bool { failure == nil && table[position] != nil }
  func check() throws(StorageError) { if let failure { throw failure } }
  var key: UnsafeRawBufferPointer { lend(record.key) }
  var value: UnsafeRawBufferPointer { lend(record.value) }

  private var record: MemoryTable.Record {
    guard let record = table[position] else { preconditionFailure("no record here") }
    return record
  }

  private func move(to position: MemoryTable.Position) {
    release()
    self.position = position
    guard let record = table[position] else { return }
    if let upper, !record.key.lexicographicallyPrecedes(upper) {
      self.position = table.end
      return
    }
    do throws(StorageError) { try engine.faults.onRead(record.key) } catch { failure = error }
  }

  private func lend(_ bytes: [UInt8]) -> UnsafeRawBufferPointer {
    let copy = UnsafeMutableRawBufferPointer.allocate(byteCount: bytes.count, alignment: 8)
    copy.copyBytes(from: bytes)
    lent.append(copy)
    return UnsafeRawBufferPointer(copy)
  }

  private func release() {
    for copy in lent { copy.deallocate() }
    lent = []
  }
}

private final class MemoryBatch: EngineBatch {
  private var changes: [MemoryTable.Change] = []
  /// Range deletions, each with the number of changes before it.
  private var ranges: [(lower: [UInt8], upper: [UInt8], position: Int)] = []
  private(set) var byteCount = 0

  func put(_ key: UnsafeRawBufferPointer, _ head: UnsafeRawBufferPointer, _ rest: UnsafeRawBufferPointer) {
    append(Array(key), Array(head) + Array(rest))
  }
  func put(_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) {
    append(Array(key), Array(value))
  }
  func delete(_ key: UnsafeRawBufferPointer) { append(Array(key), nil) }

  func delete(from lower: [UInt8], below upper: [UInt8]) {
    ranges.append((lower, upper, changes.count))
    byteCount += 12 + lower.count + upper.count
  }

  /// The changes, with each range deletion replaced by deletions of the keys that it covers.
  func changes(to table: MemoryTable) -> [MemoryTable.Change] {
    var all = changes
    for range in ranges.reversed() {
      var before = table
      before.apply(Array(changes[..<range.position]))
      var position = before.position(of: range.lower)
      while let key = before[position]?.key, key.lexicographicallyPrecedes(range.upper) {
        all.insert((key, nil), at: range.position)
        position = before.position(after: position)
      }
    }
    return all
  }

  private func append(_ key: [UInt8], _ value: [UInt8]?) {
    changes.append((key, value))
    byteCount += 12 + key.count + (value?.count ?? 0)
  }
}
