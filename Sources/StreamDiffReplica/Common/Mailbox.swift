import Synchronization

/// Work that any thread hands in and one part of a replica takes. That part is called only if it found nothing when it
/// looked last: whoever hands in more work while it is busy costs no wake-up.
final class Mailbox<Content: Sendable>: Sendable {
  private struct Held: Sendable {
    var content: Content
    /// Whether the part found nothing and waits to be called.
    var isAwaited = false
  }

  private let held: Mutex<Held>
  private let call: @Sendable () -> Void

  /// - Parameter call: makes the part take a step soon. It is called without a lock.
  init(_ content: Content, call: @escaping @Sendable () -> Void) {
    held = Mutex(Held(content: content))
    self.call = call
  }

  /// Changes the content, and calls the part that waits for it.
  /// - Parameter isWork: whether the part has something to do now.
  func add<Value: Sendable>(
    isWork: (Content) -> Bool = { _ in true }, _ body: (inout Content) -> Value
  ) -> Value {
    let (value, calls) = held.withLock { held in
      let value = body(&held.content)
      guard held.isAwaited, isWork(held.content) else { return (value, false) }
      held.isAwaited = false
      return (value, true)
    }
    if calls { call() }
    return value
  }

  /// Takes what there is to do. After `nil` the part is called when something is added.
  func take<Value: Sendable>(_ body: (inout Content) -> Value?) -> Value? {
    held.withLock { held in
      let value = body(&held.content)
      held.isAwaited = value == nil
      return value
    }
  }

  func withLock<Value: Sendable>(_ body: (Content) -> Value) -> Value { held.withLock { body($0.content) } }
}
