import StreamDiffCore

/// Runs `DeploymentOptions.check` or `activate`, so that one that hangs does not hold the next version back.
///
/// A following pull gives the command only `--exec-grace` more once a newer version has arrived. Any pull ends it at
/// its timeout and at a signal. It also ends what a failed `--check` leaves running, but not a service that a finished
/// `--exec` has started, nor a process that has left the command's session. `--check` sees a new tree under a temporary
/// name, and `--exec` may run twice for one tree.
struct DeploymentCommand: Sendable {
  private static let firstNotice = Duration.seconds(5)
  private static let noticePeriod = Duration.seconds(60)

  /// Its flag.
  let name: String
  let grace: Duration?
  /// Returns when another version waits; `nil` unless the pull is continuous.
  let waitForNewer: (@Sendable () async throws -> Void)?
  /// Whether the command has nothing left to do that deserves the grace.
  let isPointless: @Sendable () -> Bool
  let observer: any TransferObserver

  func run(_ command: @escaping @Sendable () async throws -> Void) async throws -> DeploymentMachine.Event {
    let interrupted = DeploymentMachine.Event.commandInterrupted("interrupted")
    let end = await withTaskGroup(of: DeploymentMachine.Event.self) { group in
      defer { group.cancelAll() }
      group.addTask {
        do { try await command() } catch { return .commandFailed(ClientFailure(error).detail) }
        return .done
      }
      group.addTask {
        let start: ContinuousClock.Instant = .now
        var pause: Duration = Self.firstNotice
        while (try? await Task.sleep(for: exchange(&pause, with: Self.noticePeriod))) != nil {
          observer.warn("\(name) is still running after \(Int(start.duration(to: .now).seconds)) s")
        }
        return interrupted
      }
      if let grace, let waitForNewer {
        group.addTask {
          guard (try? await waitForNewer()) != nil else { return interrupted }
          return .commandInterrupted(await waitOut(grace))
        }
      }
      return await group.next() ?? interrupted
    }
    try Task.checkCancellation()
    return end
  }

  /// - Returns: why the command has to end.
  private func waitOut(_ grace: Duration) async -> String {
    if !isPointless() {
      observer.warn("\(name) is still running, and a newer version waits: it is ended in \(TimeSpan(grace))")
    }
    let end = ContinuousClock.now + grace
    while .now < end, !Task.isCancelled {
      if isPointless() { return "ended, because the channel was rolled back" }
      try? await Task.sleep(until: min(end, .now + ServiceHealth.startInterval))
    }
    return "ended, because a newer version waits"
  }
}
