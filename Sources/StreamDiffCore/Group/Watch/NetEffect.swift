/// A record of a log that names the keys it may have changed.
package protocol LoggedChange {
  func forEachKey(_ body: (ArraySlice<UInt8>) -> Void)
}

extension OperationBatch: LoggedChange {
  package func forEachKey(_ body: (ArraySlice<UInt8>) -> Void) {
    for operation in operations { body(operations.bytes[operation.key]) }
  }
}

/// The net effect of a log range: one final operation for each key that the range touches.
///
/// The log supplies only the keys. Values come from the state at the end of the range, because a logged operation may have been
/// a duplicate or a failed conditional write. A key that is absent there becomes a delete, even if the range also created it,
/// since the receiver may hold it.
///
/// If the keys exceed the memory limit, the smallest ones are kept. Another pass over the range, from `end`, finds the others.
package struct NetEffect: Sendable {
  /// The keys of one pass in ascending order, to be resolved page by page.
  package struct Keys: Sendable {
    package fileprivate(set) var remaining: ArraySlice<[UInt8]>

    package init(_ ascending: [[UInt8]]) { remaining = ascending[...] }

    /// The size of the events that `takeEvents` returns next if all values are empty.
    package func bytesWithoutValues(upTo maximumBytes: Int) -> Int {
      var bytes = 0
      for key in remaining {
        guard bytes < maximumBytes else { break }
        bytes += WatchEvent(key: key, value: nil, index: .zero).bytes
      }
      return bytes
    }

    /// Takes the next operations: at least one, and no more once they reach `maximumBytes`.
    /// - Parameter value: reads the state at `index`, the end of the range.
    package mutating func takeEvents(
      at index: LogIndex, maximumBytes: Int, value: ([UInt8]) throws -> [UInt8]?
    ) rethrows -> [WatchEvent] {
      var events: [WatchEvent] = []
      var bytes = 0
      while events.isEmpty || bytes < maximumBytes, let key = remaining.popFirst() {
        let event = WatchEvent(key: key, value: try value(key), index: index)
        bytes += event.bytes
        events.append(event)
      }
      return events
    }
  }

  /// Memory that a key takes beyond its bytes.
  private static let keyOverhead = 64

  private let prefix: [UInt8]
  private let maximumBytes: Int
  private var range: KeyRange
  private var touched: Set<[UInt8]> = []
  /// The memory in use.
  package private(set) var bytes = 0

  /// - Parameter start: the `end` of the previous pass.
  package init(prefix: [UInt8] = [], from start: [UInt8] = [], maximumBytes: Int) {
    self.prefix = prefix
    self.maximumBytes = maximumBytes
    range = KeyRange(from: start, to: nil)
  }

  /// The first key that did not fit; `nil` if this pass has all remaining keys.
  package var end: [UInt8]? { range.upper }

  package func sortedKeys() -> Keys { Keys(touched.sorted { KeyOrder.precedes($0, $1) }) }

  package mutating func add(_ change: some LoggedChange) {
    change.forEachKey { slice in
      guard slice.starts(with: prefix) else { return }
      let key = Array(slice)
      guard range.contains(key), touched.insert(key).inserted else { return }
      bytes += key.count + Self.keyOverhead
      if bytes > maximumBytes { dropLargestKeys() }
    }
  }

  /// Frees a quarter of the limit, so that sorting is rare. One key always stays, so that every pass makes progress.
  private mutating func dropLargestKeys() {
    for key in sortedKeys().remaining.dropFirst().reversed() {
      guard bytes > maximumBytes / 4 * 3 else { return }
      touched.remove(key)
      bytes -= key.count + Self.keyOverhead
      range.upper = key
    }
  }
}
