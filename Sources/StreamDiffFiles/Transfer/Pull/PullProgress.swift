import StreamDiffCore
import Synchronization

/// Tells where a `PullSession` is, from what its calls, its gate and its destination report.
final class PullProgress: Sendable {
  private struct State {
    var arrivals: ArrivalCount = ArrivalCount()
    /// What the destination had assembled before the pull began to write decoded patches.
    var writtenBefore: UInt64 = 0
    var isSealing: Bool = false
  }

  private let sink: LocalSink
  private let meter: SyncMeter
  private let state: Mutex<State> = Mutex(State())

  init(into sink: LocalSink, _ meter: SyncMeter) {
    (self.sink, self.meter) = (sink, meter)
    if sink.before.tree.count == 0 { expectOnlyAdditions() }
  }

  /// - Parameters:
  ///   - hasPassedGuard: whether operations may arrive.
  ///   - wantsPatches: whether the pull has asked for patches.
  func reading(hasPassedGuard: Bool, wantsPatches: Bool) -> ProgressReading {
    var reading = meter.stage.reading
    let (state, files) = (state.withLock { $0 }, sink.directory?.assembled)
    // A seal first completes the last file.
    if state.isSealing, let files, files.largeCopy == nil { return ProgressReading(.syncing) }
    switch reading.activity {
    case .comparing where hasPassedGuard: return files?.largeCopy ?? state.arrivals.reading
    case .waitingForServer where wantsPatches && !hasPassedGuard: reading.activity = .waitingForEncoder
    case .writing:
      reading.done = files.map { $0.written.value - state.writtenBefore } ?? meter.plainBytes.value
    default: break
    }
    return reading
  }

  /// Takes the source's hello to each call. One before the guard has passed is followed by a new outline.
  func greeted(by hello: Hello, hasPassedGuard: Bool) {
    let hasPatched = meter.stage.reading.activity == .writing
    state.withLock { state in
      if hasPatched { state.arrivals = ArrivalCount() }
      if !hasPassedGuard { state.arrivals.outlinedPuts = 0 }
      state.arrivals.source = (hello.entries, hello.bytes)
    }
    meter.stage.begin(.comparing)
  }

  func add(_ outline: ChangeOutline) {
    let puts = outline.changes.count { $0.action != .delete }
    state.withLock { $0.arrivals.outlinedPuts += puts }
  }

  /// Notes that the keyspace has everything that the destination has.
  func expectOnlyAdditions() {
    let held = sink.before.tree.bytes + (sink.directory?.inheritedBytes.present ?? 0)
    state.withLock { $0.arrivals.heldBytes = UInt64(held) }
  }

  func add(_ run: OperationRun) {
    let puts = run.operations.count { $0.kind != .delete }
    state.withLock { $0.arrivals.add(puts: puts, bytes: run.operations.bytes.count) }
  }

  /// Runs `body`, which makes the written files durable.
  func sealing<Value>(_ body: () async throws -> Value) async rethrows -> Value {
    state.withLock { $0.isSealing = true }
    defer { state.withLock { $0.isSealing = false } }
    return try await body()
  }

  /// - Parameter bytes: the sizes of the files that decoded patches change; 0 if they are unknown.
  func beginWriting(_ bytes: UInt64) {
    state.withLock { $0.writtenBefore = sink.directory?.assembled.written.value ?? 0 }
    meter.stage.begin(.writing, of: bytes)
  }
}
