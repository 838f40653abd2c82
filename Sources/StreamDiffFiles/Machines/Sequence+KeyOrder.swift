import StreamDiffCore

extension Sequence {
  /// Sorts by a key or a path, as a keyspace does.
  func inKeyOrder(by key: (Element) -> [UInt8]) -> [Element] {
    sorted { KeyOrder.precedes(key($0), key($1)) }
  }
}

extension Sequence<[UInt8]> {
  func inKeyOrder() -> [[UInt8]] { sorted { KeyOrder.precedes($0, $1) } }
}
