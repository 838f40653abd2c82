import DequeModule
import StreamDiffCore

/// Passes elements from one task to another, in order. At most `capacity` of them wait.
package final class BoundedChannel<Element: Sendable>: Sendable {
  private struct State {
    var elements: Deque<Element> = []
    var isFinished = false
  }

  private let capacity: Int
  private let state = AsyncCondition(State())

  package init(capacity: Int) { self.capacity = capacity }

  /// Waits while the channel is full. After `finish` the element is dropped.
  package func put(_ element: Element) async {
    await state.wait { [capacity] state in
      if state.isFinished { return () }
      guard state.elements.count < capacity else { return nil }
      state.elements.append(element)
      return ()
    }
  }

  /// Waits while the channel is empty.
  /// - Returns: `nil` when it is finished and empty.
  package func take() async -> Element? {
    await state.wait { state -> Element?? in
      if let element = state.elements.popFirst() { return element }
      return state.isFinished ? .some(nil) : nil
    }
  }

  /// Ends the channel. Elements that wait can still be taken.
  package func finish() { state.update { $0.isFinished = true } }

  /// Waits while the channel is full. With one producer there is room until it puts something: an element that is made
  /// only then never waits beside a full channel.
  func waitForRoom() async {
    await state.wait { [capacity] state in state.isFinished || state.elements.count < capacity ? () : nil }
  }
}
