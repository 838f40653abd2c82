public import StreamDiffCore
import Synchronization

/// Counters of a session, read from anywhere while it runs.
public final class SyncMeter: Sendable {
  private struct Arrivals {
    var time: Duration = .zero
    var payload: UInt64 = 0
    var plain: UInt64 = 0
  }

  private static let leastRateTime: Duration = .seconds(2)

  public let plannedOperations = Count()
  /// Bytes of keys and values.
  public let plannedBytes = Count()
  /// Operations sent or received, and their bytes before and after compression.
  public let operations = Count()
  public let plainBytes = Count()
  public let payloadBytes = Count()
  /// Bytes of new values that did not travel, because the receiver took them from old versions or renamed files.
  public let reusedBytes = Count()
  public let appliedOperations = Count()
  public let conflicts = Count()
  /// Times that the sender's report showed another chunk size, and another codec or level.
  package let chunkChanges = Count()
  package let encodingChanges = Count()
  package let stage = StageMeter()
  /// Messages received.
  package let messages = Count()
  /// The part of `reusedBytes` that `plainBytes` includes too.
  private let patchedBytes: Count = Count()
  private let currentRound = Atomic<Int>(1)
  private let flight = Atomic<Int>(0)
  private let currentReport = Mutex<AdaptationReport?>(nil)
  private let marks: Mutex<(older: Arrivals, newer: Arrivals)> = Mutex((Arrivals(), Arrivals()))
  private let lastReport: Mutex<ContinuousClock.Instant> = Mutex(.now)
  private let start = ContinuousClock.now
  private let summary: Mutex<ControllerSummary> = Mutex(ControllerSummary())
  private let negotiated: Mutex<AdaptationSettings?> = Mutex(nil)
  private let reportListener = SharedClosure<@Sendable (AdaptationReport) -> Void>()
  private let latest = Mutex<(hello: Hello?, deadlines: DeadlineSummary?)>((nil, nil))

  public init() {}

  /// Bytes of operations so far, whether they travelled or were reused.
  package var rebuiltBytes: UInt64 { plainBytes.value + reusedBytes.value }

  /// A number that changes while the session makes progress.
  package var progress: UInt64 {
    [plannedOperations, operations, payloadBytes, appliedOperations, messages].reduce(0) { $0 &+ $1.value }
  }

  public var round: Int { currentRound.load(ordering: .relaxed) }
  func begin(round: Int) { currentRound.store(round, ordering: .relaxed) }

  /// Plain bytes sent and not acknowledged.
  public var bytesInFlight: Int { flight.load(ordering: .relaxed) }
  func update(bytesInFlight: Int) { flight.store(bytesInFlight, ordering: .relaxed) }

  /// The peer's hello in the latest call. It describes the content that the session reads or replaces.
  package var peer: Hello? { latest.withLock { $0.hello } }
  package func update(peer: Hello?) {
    latest.withLock { $0 = (peer, peer?.deadlines) }
    if peer != nil { summary.withLock { $0.begin(now: .now - start) } }
  }

  /// From the peer's latest hello or seal; `nil` if it has no deadlines.
  var peerDeadlines: DeadlineSummary? { latest.withLock { $0.deadlines } }
  func update(peerDeadlines: DeadlineSummary?) { latest.withLock { $0.deadlines = peerDeadlines } }

  /// How the sender sends; `nil` before it has said so.
  public var report: AdaptationReport? { currentReport.withLock { $0 } }
  package func update(report: AdaptationReport) {
    summary.withLock { $0.add(report, now: .now - start) }
    lastReport.withLock { $0 = .now }
    reportListener.current?(report)
    guard let last = currentReport.withLock({ exchange(&$0, with: report) }), !last.isPatch, !report.isPatch
    else { return }
    if last.chunk != report.chunk { chunkChanges.add(1) }
    if last.encoding != report.encoding { encodingChanges.add(1) }
  }

  /// For a receiver: `report`, with the rates at which bytes have arrived since an earlier call, or since the start.
  package func measuredReport() -> AdaptationReport? {
    let now = Arrivals(time: .now - start, payload: payloadBytes.value, plain: plainBytes.value)
    let since = marks.withLock { marks in
      if now.time - marks.newer.time >= Self.leastRateTime { marks = (marks.newer, now) }
      return marks.older
    }
    guard now.time - since.time >= Self.leastRateTime else { return report }
    func rate(_ bytes: KeyPath<Arrivals, UInt64>) -> UInt64 {
      UInt64(
        max(0, Double(now[keyPath: bytes]) - Double(since[keyPath: bytes])) / (now.time - since.time).seconds)
    }
    return report?.corrected(
      wireRate: rate(\.payload), plainRate: max(rate(\.plain), rate(\.payload)),
      age: .now - lastReport.withLock { $0 })
  }

  /// Replaces the listener that gets each report, on any thread.
  package func onReport(_ listener: @escaping @Sendable (AdaptationReport) -> Void) {
    reportListener.set(listener)
  }

  func count(planned operations: [PlannedOperation]) {
    plannedOperations.add(operations.count)
    plannedBytes.add(operations.reduce(0) { $0 + $1.bytes })
  }

  /// Counts a chunk that travels.
  func count(travelling chunk: Chunk) {
    payloadBytes.add(chunk.payload.count)
    let (codec, plainBytes) = (chunk.header.codec, Int(chunk.header.plainLength))
    summary.withLock {
      $0.add(chunk: codec, bytes: chunk.payload.count, plainBytes: plainBytes, now: .now - start)
    }
  }

  /// Counts a sender's message that this process only passes on.
  package func count(relayed message: SyncMessage) {
    switch message {
    case .hello(let hello): update(peer: hello)
    case .report(let report): update(report: report)
    case .chunk(let chunk):
      plainBytes.add(Int(chunk.header.plainLength))
      count(travelling: chunk)
    case .rootPatch(let bytes):
      plainBytes.add(bytes.count)
      payloadBytes.add(bytes.count)
    default: break
    }
  }

  /// Counts as reused what a pull has written from its patches beyond their size.
  package func countDecodedPatches() {
    let bytes = max(0, Int(plainBytes.value) - Int(payloadBytes.value))
    reusedBytes.add(bytes)
    patchedBytes.add(bytes)
  }

  /// A sender's settings after its receiver's requests; `nil` before the receiver's hello.
  package var negotiatedSettings: AdaptationSettings? {
    get { negotiated.withLock { $0 } }
    set { negotiated.withLock { $0 = newValue } }
  }

  package var controllerFigures: ControllerFigures {
    summary.withLock { $0 }.figures(
      contentBytes: rebuiltBytes - patchedBytes.value, payloadBytes: payloadBytes.value, now: .now - start)
  }
}
