import Glibc
import StreamDiffService
import Synchronization
import UnixSignals

/// Lets a command clean up after a signal that ends it.
enum SignalHandler {
  static let standardSignals: [UnixSignal] = [.sigint, .sigterm]

  /// The standard signals and SIGHUP, unless the parent has ignored that, as `nohup` does.
  static var signalsWithHangUp: [UnixSignal] {
    var action = sigaction()
    sigaction(SIGHUP, nil, &action)
    let handler = unsafeBitCast(action.__sigaction_handler.sa_handler, to: Int.self)
    let isIgnored = handler == unsafeBitCast(SIG_IGN, to: Int.self)
    return isIgnored ? standardSignals : standardSignals + [.sighup]
  }

  /// Runs `body`. On a signal it runs `cleanUp`, then ends the process by that signal, so that a shell sees the
  /// reason.
  static func guarding<Value>(
    on trapped: [UnixSignal], _ cleanUp: @escaping @Sendable () async -> Void,
    during body: () async throws -> Value
  ) async throws -> Value {
    let signals = await UnixSignalsSequence(trapping: trapped)
    let state = State()
    let watcher = Task {
      for await signal in signals {
        state.isEnding.store(true, ordering: .relaxed)
        await cleanUp()
        await ShellCommand.finishTerminations()
        Output.complain("interrupted")
        Glibc.signal(signal.rawValue, SIG_DFL)
        kill(getpid(), signal.rawValue)
      }
    }
    let result: Result<Value, any Error>
    do { result = .success(try await body()) } catch { result = .failure(error) }
    // `body` may fail because of the clean-up: the signal ends the process before that is reported.
    if state.isEnding.load(ordering: .relaxed) { await watcher.value }
    watcher.cancel()
    return try result.get()
  }

  /// Runs `body` in a task that a signal cancels. The task has two seconds to end its session at the server.
  static func ending<Value: Sendable>(
    on trapped: [UnixSignal] = standardSignals, _ body: @escaping @Sendable () async throws -> Value
  ) async -> Result<Value, any Error> {
    let work = Task { try await body() }
    do {
      return .success(
        try await guarding(on: trapped) {
          work.cancel()
          let limit = Task { try await Task.sleep(for: .seconds(2)) }
          Task {
            _ = await work.result
            limit.cancel()
          }
          _ = await limit.result
        } during: {
          try await work.value
        })
    } catch {
      return .failure(error)
    }
  }

  private final class State: Sendable {
    let isEnding = Atomic<Bool>(false)
  }
}
