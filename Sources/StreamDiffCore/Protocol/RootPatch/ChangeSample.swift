/// A bounded sample of the content that a patch adds and removes. It stays on the server, beside the cached patch.
///
/// This is priority sampling (Duffield, Lund and Thorup), with the content's digest as the random number. All patches
/// therefore sample the same content, and what one adds cancels against what another removes.
package struct ChangeSample: Sendable {
  private struct Item: Hashable, Sendable {
    /// 64 bits of a digest.
    let hash: UInt64
    let bytes: Int

    var priority: Double { Double(bytes) * 0x1p64 / (Double(hash) + 1) }
  }

  private static let maximumItems = 256

  /// For each item with a priority above `threshold`, its additions minus its removals. No count is 0.
  private var counts: [Item: Int] = [:]
  private var threshold = 0.0

  package init() {}

  /// Reads what `append` wrote: `threshold f64 | count | each: hash u64 | bytes | signed count`.
  init(from reader: inout PackedReader) throws(SyncProtocolError) {
    threshold = Double(bitPattern: try reader.integer(bytes: 8))
    guard (0...0x1p48).contains(threshold) else { throw .violation("the threshold of a sample is invalid") }
    for _ in 0..<(try reader.number("size of a sample", atMost: Self.maximumItems)) {
      let item = Item(hash: try reader.integer(bytes: 8), bytes: try reader.number("size of an item"))
      counts[item] = try reader.signedNumber("count of an item")
    }
  }

  func append(to writer: inout PackedWriter) {
    writer.bytes.append(littleEndian: threshold.bitPattern)
    writer.append(counts.count)
    for (item, count) in counts.sorted(by: { ($0.key.hash, $0.key.bytes) < ($1.key.hash, $1.key.bytes) }) {
      writer.bytes.append(littleEndian: item.hash)
      writer.append(item.bytes)
      writer.append(signed: count)
    }
  }

  /// An estimate of the sample's memory, in bytes.
  var memory: Int { 32 * counts.capacity }

  /// Records the change of one key.
  package mutating func add(from old: DigestRecord?, to new: DigestRecord?, in kind: KeyspaceKind) {
    if let old { count(old, in: kind, by: -1) }
    if let new { count(new, in: kind, by: 1) }
  }

  private mutating func count(_ record: DigestRecord, in kind: KeyspaceKind, by change: Int) {
    // A piece is identified without its path, so that a rename adds nothing.
    let isPiece = kind == .directory && ContentID(key: record.key) != nil
    let hash = isPiece ? record.key.suffix(8).reduce(0) { $0 << 8 | UInt64($1) } : record.digest.leadingWord
    let item = Item(hash: hash, bytes: record.valueBytes + (isPiece ? 0 : record.key.count))
    guard item.priority > threshold else { return }
    let sum = counts[item, default: 0] + change
    counts[item] = sum == 0 ? nil : sum
    guard counts.count > Self.maximumItems else { return }
    threshold = counts.keys.map(\.priority).sorted()[Self.maximumItems / 4]
    counts = counts.filter { $0.key.priority > threshold }
  }

  /// Estimates, in uncompressed bytes, what a chain of patches adds.
  /// - Returns: the content that is new at the chain's end, and for each patch the content that it adds needlessly:
  ///   a later patch removes it, or the receiver had it already.
  static func estimate(_ chain: [ChangeSample]) -> (new: Int, needless: [Int]) {
    let threshold = chain.map(\.threshold).max() ?? 0
    func weight(_ item: Item) -> Int { item.priority > threshold ? max(item.bytes, Int(threshold)) : 0 }
    let net = chain.reduce(into: [Item: Int]()) { $0.merge($1.counts, uniquingKeysWith: +) }
    var missing = Set(net.filter { $0.value > 0 }.keys)
    let new = missing.reduce(0) { $0 + weight($1) }
    var needless = [Int](repeating: 0, count: chain.count)
    for (index, sample) in chain.enumerated() {
      for (item, count) in sample.counts where count > 0 && missing.remove(item) == nil {
        needless[index] += weight(item)
      }
    }
    return (new, needless)
  }
}
