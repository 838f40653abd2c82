import StreamDiffWire

/// Chooses the ranges and the limits of a scan's requests.
///
/// etcd limits a response only by its number of keys, and cannot tell sizes without loading the values. So a request asks
/// for few keys. But etcd also counts all keys of the range for each request, which would make such a scan quadratic. So a
/// range covers only the keys that share the first `depth` bytes with its start, and `depth` follows their density.
struct EtcdScanWindow: Sendable {
  /// With etcd's default limit of 1.5 MiB for a value, a response has at most 192 MiB.
  private static let maximumKeys = 128
  /// Counting this many keys takes etcd about as long as the rest of a request.
  private static let countedKeys = 2048

  private(set) var limit = 64
  private var depth = 0
  /// Consecutive ranges that ended before they filled half of a response.
  private var sparseRanges = 0

  /// The end of the range that starts at `position`.
  func end(from position: [UInt8], in keys: StoreScope) -> [UInt8]? {
    let stem = position.prefix(depth)
    guard stem.count > keys.prefix.count else { return keys.end }
    return StoreScope(prefix: Array(stem)).end
  }

  /// - Returns: whether a smaller request is possible.
  mutating func responseWasTooLarge() -> Bool {
    defer { limit = max(1, limit / 8) }
    return limit > 1
  }

  /// - Returns: the start of the next range; `nil` at the end of `keys`.
  mutating func advance(from position: [UInt8], in keys: StoreScope, after response: EtcdResponse) -> [UInt8]?
  {
    let end = end(from: position, in: keys)
    let entries = response.entries
    sparseRanges = response.hasMore || entries.count > limit / 2 ? 0 : sparseRanges + 1
    if !entries.isEmpty {
      limit = max(1, min(Self.maximumKeys, limit * 4, entries.count * StorePage.targetBytes / response.bytes))
    }
    guard response.hasMore, let first = entries.first?.key, let last = entries.last?.key else {
      guard let end, end != keys.end else { return nil }
      depth = max(0, min(depth, end.count) - sparseRanges / 2)
      return end
    }
    if response.count > Self.countedKeys {
      let shared = zip(first, last).prefix { $0 == $1 }.count
      depth = max(depth + 1, keys.prefix.count + 1, entries.count > 1 ? shared : 0)
    }
    return last + [0]
  }
}

extension EtcdResponse {
  /// The size of the keys and values, and at least 1.
  var bytes: Int { entries.reduce(1) { $0 + $1.key.count + $1.value.count } }
}
