import StreamDiffCore

/// Decides for one receiver how long it waits for patches, and shows it that the wait continues.
struct PatchWaiter {
  /// The longest wait of a receiver that gets no signs of life. It gives up after a minute of silence.
  private static let longestSilence: Duration = .seconds(45)
  /// The looks without progress after which an encoder counts as stuck: 30 s. Counting them, and not the time, disregards a
  /// pause of the whole process.
  private static let stalledLooks: Int = 120

  /// Tells the receiver that the encoding continues.
  var sign: (() async throws -> Void)?
  /// Measures the receiver's link, which costs some bytes. It is called at most once, in place of giving up.
  var measure: (() async throws -> RootPatchWait.Receiver)?
  /// Takes the slot that a comparison needs, if one is free. Without it, giving up would only lead to a longer wait.
  var takeSlot: () -> Bool = { true }
  private var receiver: RootPatchWait.Receiver
  private let targetBytes: Int
  private let began: ContinuousClock.Instant = .now
  /// When the receiver last saw one of its own encodings run.
  private var lastRunning: ContinuousClock.Instant = .now
  private var isMeasured: Bool = false
  private var lastSign: ContinuousClock.Instant = .now
  private var stalled: (steps: UInt64, looks: Int) = (0, 0)

  /// - Parameter settings: those with which the session would send.
  init(_ settings: AdaptationSettings, follows: Bool, targetBytes: Int) {
    receiver = RootPatchWait.Receiver(settings, follows: follows)
    self.targetBytes = targetBytes
  }

  /// A `RootPatchKeeper.Judge`.
  /// - Throws: `Fallback.slowEncoder` when comparing is quicker.
  mutating func judge(_ prospect: PatchProspect?, steps: UInt64) async throws {
    stalled = (steps, steps == stalled.steps ? stalled.looks + 1 : 0)
    if prospect != nil { lastRunning = .now }
    if stalled.looks < Self.stalledLooks, !isWorthwhile(prospect), !takeSlot() {
      return try await keepAlive()
    }
    if !isWorthwhile(prospect), let measure = measure.take() {
      var measured = try await measure()
      measured.follows = receiver.follows
      receiver = measured
      isMeasured = true
    }
    guard isWorthwhile(prospect), stalled.looks < Self.stalledLooks,
      sign != nil || .now - began < Self.longestSilence
    else { throw Fallback.slowEncoder }
    try await keepAlive()
  }

  /// Sends a sign of life if one is due.
  mutating func keepAlive() async throws {
    guard let sign, .now - lastSign >= PatchStream.signInterval else { return }
    try await sign()
    lastSign = .now
  }

  private func isWorthwhile(_ prospect: PatchProspect?) -> Bool {
    if let prospect { return prospect.wait.isWorthwhile(for: receiver, now: .now - prospect.start) }
    let start = receiver.follows ? lastRunning : began
    return RootPatchWait.isWorthQueueing(
      for: receiver, targetBytes: targetBytes, waited: .now - start,
      measuresLink: isMeasured || measure != nil)
  }
}
