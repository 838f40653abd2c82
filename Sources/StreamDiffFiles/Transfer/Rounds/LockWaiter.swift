import StreamDiffCore

/// Waits while another pull writes to the destination. See `PullOptions.lockWait`.
///
/// A pull reads its source only once it has the lock, so it never puts back a version that was replaced while it
/// waited. Waiting pulls get their turns in no particular order.
struct LockWaiter {
  private static let pauses: Backoff = Backoff(from: .milliseconds(10), to: .milliseconds(200))

  private let claim: DestinationClaim
  private let destination: String
  private let limit: Duration
  private let observer: any TransferObserver
  /// Counts from the first wait.
  private var deadline: ContinuousClock.Instant?
  private var hasWarned: Bool = false

  init(
    for claim: DestinationClaim, on destination: TransferLocation, limit: Duration,
    _ observer: any TransferObserver
  ) {
    (self.destination, self.limit, self.observer) = (destination.name, limit, observer)
    self.claim = claim
  }

  /// Returns when the round that a lock has stopped can begin again.
  /// - Throws: `.refused` with the cause `.destinationLocked` after the limit.
  mutating func wait() async throws {
    var pauses = Self.pauses
    // The claim does not cover every lock, for example that of a tree which a dry run reads.
    if deadline != nil || !claim.isPending {
      try await checkDeadline()
      try await Task.sleep(for: pauses.steps[pauses.steps.count - 1])
    }
    deadline = deadline ?? .now + limit
    guard try await !tryLock() else { return }
    if !exchange(&hasWarned, with: true) {
      observer.warn("\(await holder()) writes to \(destination): waiting for up to \(TimeSpan(limit))")
    }
    try await observer.show(.unmeasured(.waitingForLock)) { [self] in
      repeat {
        try await checkDeadline()
        try await pauses.wait()
      } while try await !tryLock()
    }
  }

  private func tryLock() async throws -> Bool {
    do {
      try await FileThreads.run { [claim] () throws in try claim.tryLock() }
      return true
    } catch let error as FileError where error.isLocked {
      return false
    }
  }

  private func checkDeadline() async throws {
    guard let deadline, deadline <= .now else { return }
    throw ClientFailure(
      .refused,
      "\(await holder()) still writes to \(destination) after \(TimeSpan(limit)); \(observer.advice(.waitForOtherPull))"
    ).caused(by: .destinationLocked)
  }

  private func holder() async -> String {
    let process = await FileThreads.run { [claim] in claim.holder }
    return process.map { "another pull (process \($0))" } ?? "another pull"
  }
}
