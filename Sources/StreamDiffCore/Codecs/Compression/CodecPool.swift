import CZstd
import Synchronization

/// A compressor's frame between two chunks, which the next chunk may continue.
struct OpenFrame {
  let pooled: PooledContext<CompressionContext>
  let parameters: FrameParameters
  /// The level that the caller requested.
  let requestedLevel: Int32
  var plainBytes = 0
  /// Whether it was idle already at the last call of `freeIdle`.
  var isOld = false
}

/// The codec contexts of a node. A compressor or decompressor has one while a frame is open; idle contexts are kept for
/// reuse. All together stay within a `CodecBudget`.
///
/// A context is reused for similar levels only, because zstd never shrinks it: a compressor that goes from level 19
/// to 1 returns its context and gets another. A decompressor cannot choose how much memory it needs; if the budget is
/// then exceeded, compressors end their frames and continue with smaller contexts.
public final class CodecPool: Sendable {
  /// The pool that this process uses.
  public static let node = CodecPool(.node)

  private struct Kept {
    let context: any CodecContext
    let bytes: Int
    /// Whether it was idle already at the last call of `freeIdle`.
    var isOld = false
  }

  private struct State {
    var use = CodecBudget.Use()
    /// Idle contexts, the longest idle first.
    var kept: [Kept] = []
    /// Open frames by the numbers of their compressors.
    var frames: [UInt64: OpenFrame] = [:]
    var lastNumber: UInt64 = 0
    var keptBytes: Int { kept.reduce(0) { $0 + $1.bytes } }

    /// Stops counting a context that is no longer in use.
    mutating func remove(_ bytes: Int) {
      use.bytes -= bytes
      use.contexts -= 1
    }

    /// Takes an idle context of `bytes` or up to a quarter more.
    mutating func take<Context: CodecContext>(_: Context.Type, bytes: Int) -> (Context, Int)? {
      let fitting = kept.indices.filter {
        kept[$0].context is Context && bytes...(bytes + bytes / 4) ~= kept[$0].bytes
      }
      guard let index = fitting.last, let context = kept[index].context as? Context else { return nil }
      return (context, kept.remove(at: index).bytes)
    }

    /// Removes idle contexts until all together stay within `bytes`.
    /// - Returns: those to free.
    mutating func evict(beyond bytes: Int) -> [Kept] {
      var (excess, count) = (use.bytes + keptBytes - bytes, 0)
      while excess > 0, count < kept.count {
        excess -= kept[count].bytes
        count += 1
      }
      defer { kept.removeFirst(count) }
      return Array(kept[..<count])
    }
  }

  public let budget: CodecBudget
  private let state = Mutex(State())

  public init(_ budget: CodecBudget) { self.budget = budget }

  /// The contexts in use now.
  public var use: CodecBudget.Use { state.withLock { $0.use } }
  /// Memory of idle contexts.
  public var keptBytes: Int { state.withLock { $0.keptBytes } }

  /// Lends a context for a frame at `level`, or at a lower one that there is room for.
  func compressor(_ level: Int32) throws(CodecError) -> (PooledContext<CompressionContext>, FrameParameters) {
    var parameters = FrameParameters(level: level)
    let pooled = try lend(CompressionContext.self) { use in
      parameters = budget.grant(level, beside: use)
      return parameters.contextBytes
    }
    return (pooled, parameters)
  }

  func decompressor() throws(CodecError) -> PooledContext<DecompressionContext> {
    try lend(DecompressionContext.self) { _ in DecompressionContext.usualBytes }
  }

  private func lend<Context: CodecContext>(
    _: Context.Type, bytes: (CodecBudget.Use) -> Int
  ) throws(CodecError) -> PooledContext<Context> {
    // Evicted contexts are freed outside the lock.
    let (context, counted, _) = state.withLock { state -> (Context?, Int, [Kept]) in
      let needed = bytes(state.use)
      let found = state.take(Context.self, bytes: needed)
      state.use.bytes += found?.1 ?? needed
      state.use.contexts += 1
      return (found?.0, found?.1 ?? needed, state.evict(beyond: budget.bytes))
    }
    if let context { return PooledContext(context, bytes: counted, from: self) }
    do throws(CodecError) {
      return PooledContext(try Context(), bytes: counted, from: self)
    } catch {
      state.withLock { $0.remove(counted) }
      throw error
    }
  }

  /// Returns a new compressor's number for `keep` and `takeFrame`.
  func newFrameNumber() -> UInt64 {
    state.withLock { state in
      state.lastNumber += 1
      return state.lastNumber
    }
  }

  /// Keeps a frame open until the next chunk, or until it has been idle for long.
  func keep(_ frame: OpenFrame, _ number: UInt64) { state.withLock { $0.frames[number] = frame } }

  /// - Returns: `nil` when no frame is open.
  func takeFrame(_ number: UInt64) -> OpenFrame? {
    state.withLock { state in
      var frame = state.frames.removeValue(forKey: number)
      frame?.isOld = false
      return frame
    }
  }

  /// See `CodecBudget.shouldEndFrame`.
  /// - Parameter bytes: the size of the compressor's own context.
  func shouldEndFrame(
    _ parameters: FrameParameters, requested level: Int32, plainBytes: Int, bytes: Int
  ) -> Bool {
    var others = use
    others.bytes -= bytes
    others.contexts -= 1
    return budget.shouldEndFrame(parameters, requested: level, plainBytes: plainBytes, beside: others)
  }

  fileprivate func grew(by bytes: Int) {
    _ = state.withLock { state in
      state.use.bytes += bytes
      return state.evict(beyond: budget.bytes)
    }
  }

  fileprivate func reclaim(_ context: some CodecContext, _ bytes: Int, isOld: Bool) {
    context.clear()
    let kept = Kept(context: context, bytes: bytes, isOld: isOld)
    state.withLock { state in
      state.remove(bytes)
      if state.use.bytes + state.keptBytes + bytes <= budget.bytes { state.kept.append(kept) }
    }
  }

  /// Frees the contexts that have been idle since the last call, those of open frames included: a peer that does not
  /// read costs none, and the next chunk for it begins a new frame.
  public func freeIdle() {
    endIdleFrames()
    _ = state.withLock { state in
      let old = state.kept.filter(\.isOld)
      state.kept.removeAll(where: \.isOld)
      for index in state.kept.indices { state.kept[index].isOld = true }
      return old  // freed outside the lock
    }
  }

  private func endIdleFrames() {
    let idle = state.withLock { state in
      let idle = state.frames.filter(\.value.isOld)
      for number in idle.keys { state.frames[number] = nil }
      for number in state.frames.keys { state.frames[number]?.isOld = true }
      return idle.values  // returned to the pool outside the lock
    }
    for frame in idle { frame.pooled.isOld = true }
  }
}

/// A context in use. It returns to the pool when the last reference to this object goes.
final class PooledContext<Context: CodecContext>: @unchecked Sendable {  // one owner
  let context: Context
  /// The size that the pool counts.
  private(set) var bytes: Int
  /// Whether it is freed at the next `freeIdle` after its return.
  var isOld = false
  private let pool: CodecPool

  init(_ context: Context, bytes: Int, from pool: CodecPool) {
    (self.context, self.bytes, self.pool) = (context, bytes, pool)
  }

  deinit { pool.reclaim(context, bytes, isOld: isOld) }

  /// Corrects the counted size, if the context has grown beyond the estimate.
  func recount() {
    let more = context.bytes - bytes
    guard more > 0 else { return }
    bytes += more
    pool.grew(by: more)
  }
}

/// zstd's memory for one stream. It has one user at a time.
protocol CodecContext: AnyObject, Sendable {
  init() throws(CodecError)
  /// The present size, in bytes.
  var bytes: Int { get }
  /// Resets stream, prefix and parameters, and keeps the memory.
  func clear()
}

// Sendable is sound: it has one owner at a time (`PooledContext`), and the pool's lock passes it between threads.
@safe final class CompressionContext: CodecContext, @unchecked Sendable {
  let pointer: OpaquePointer

  convenience init() throws(CodecError) { try unsafe self.init(owning: ZSTD_createCCtx()) }

  /// Makes a context for a large prefix. Indexing that writes all over the tables, and page faults and TLB misses would take a
  /// third of level 9's time.
  static func onHugePages() throws(CodecError) -> CompressionContext {
    try unsafe CompressionContext(owning: streamdiff_zstd_compressor_on_huge_pages())
  }

  private init(owning context: OpaquePointer?) throws(CodecError) {
    guard let context = unsafe context else {
      throw CodecError(.outOfMemory, "no memory for a zstd compressor")
    }
    unsafe pointer = context
  }

  deinit { unsafe ZSTD_freeCCtx(pointer) }

  var bytes: Int { unsafe ZSTD_sizeof_CCtx(pointer) }

  func clear() {
    let result = unsafe ZSTD_CCtx_reset(pointer, ZSTD_reset_session_and_parameters)
    precondition(ZSTD_isError(result) == 0, "a zstd compressor cannot be reset")
  }
}

// Sendable is sound for the same reason.
@safe final class DecompressionContext: CodecContext, @unchecked Sendable {
  /// 1 MiB, the largest window that a sender may use. Ours use it from level 4 on.
  private static let windowLog: Int32 = 20
  /// The size with the window of lower levels, which fast links use. A larger window takes 512 KiB more, which is
  /// counted when it occurs.
  static let usualBytes = ZSTD_estimateDStreamSize(1 << Int(FrameParameters(level: 1).windowLog))

  let pointer: OpaquePointer

  init() throws(CodecError) {
    guard let context = unsafe ZSTD_createDCtx() else {
      throw CodecError(.outOfMemory, "no memory for a zstd decompressor")
    }
    unsafe pointer = context
    clear()
  }

  deinit { unsafe ZSTD_freeDCtx(pointer) }

  var bytes: Int { unsafe ZSTD_sizeof_DCtx(pointer) }

  func clear() {
    for result in unsafe [
      ZSTD_DCtx_reset(pointer, ZSTD_reset_session_and_parameters),
      ZSTD_DCtx_setParameter(pointer, ZSTD_d_windowLogMax, Self.windowLog),
    ] {
      precondition(ZSTD_isError(result) == 0, "zstd knows no window of 2^\(Self.windowLog) bytes")
    }
  }
}
