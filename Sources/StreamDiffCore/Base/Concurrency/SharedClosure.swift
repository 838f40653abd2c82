import Synchronization

/// A closure that one thread sets and others call.
///
/// Do not keep a closure directly in a `Mutex`. Each `withLock` writes it back wrapped in two more conversion thunks, so
/// calls get slower until the stack overflows. Generic code needs no conversion.
package final class SharedClosure<Function: Sendable>: Sendable {
  private let stored = Mutex<Function?>(nil)

  package init() {}

  package var current: Function? { stored.withLock { $0 } }

  package func set(_ function: Function?) { stored.withLock { $0 = function } }
}
