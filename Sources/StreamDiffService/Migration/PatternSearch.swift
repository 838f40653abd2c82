import StreamDiffCore
import StreamDiffStorage
import StreamDiffStores

/// The first keys of a keyspace that match a pattern.
struct PatternSearch {
  /// Bounds the time of a search, which has to read every key under the pattern's literal prefix.
  static let examinedKeys = 1_000_000
  private static let pageKeys = 1024

  private(set) var keys: [[UInt8]] = []
  /// Whether the search stopped at `examinedKeys`.
  private(set) var isCut = false

  /// Blocks.
  init(
    for patterns: [KeyPattern], under prefix: [UInt8], in keyspace: KeyspaceRecord, of view: StateView,
    limit: Int
  )
    throws
  {
    var examined = 0
    for pattern in patterns {
      let scope = StoreScope(
        prefix: pattern.literalPrefix.starts(with: prefix) ? pattern.literalPrefix : prefix)
      var next: [UInt8]? = scope.prefix
      while let start = next, keys.count < limit {
        isCut = examined >= Self.examinedKeys
        if isCut { return }
        let page = try view.digests(in: keyspace, ranges: [(start, scope.end)], limit: Self.pageKeys).map(
          \.key)
        examined += page.count
        keys += page.filter { pattern.matches($0) && !keys.contains($0) }.prefix(limit - keys.count)
        next = page.count < Self.pageKeys ? nil : page.last.map { $0 + [0] }
      }
    }
  }
}
