/// Decides when a keyspace's upper layers are replaced by one, and when it gets a new base.
///
/// Few layers keep reads cheap, and few merges keep uploads small. A merge therefore waits until it moves every change into a
/// layer several times as large, as size-tiered compaction does.
package enum MergePolicy {
  /// The most layers that a round builds on.
  package static let layerLimit = 32
  /// The factor by which a merged layer outweighs its largest part.
  private static let growth = 6
  /// The factor by which all layers may outweigh the live content.
  private static let waste = 2

  /// Whether layers of these sizes hold so much deleted content that a new base replaces them.
  static func isWasteful(_ sizes: [Int], liveBytes: Int) -> Bool { sizes.reduce(0, +) / waste > liveBytes }

  /// How many of the lowest layers the next one builds on. It replaces the others; after 0 it is a new base.
  /// - Parameters:
  ///   - sizes: the bytes of keys and values in each layer, the base first.
  ///   - liveBytes: the bytes of keys and values that the keyspace is about to have.
  package static func keptLayers(of sizes: [Int], liveBytes: Int) -> Int {
    guard !isWasteful(sizes, liveBytes: liveBytes) else { return 0 }
    var kept = sizes.count
    var cheapest = (kept: 0, bytesPerLayer: Int.max)
    var (total, largest) = (0, 1)
    for position in sizes.indices.reversed() {
      total += sizes[position]
      largest = max(largest, sizes[position])
      if total / growth >= largest { kept = position }
      let bytesPerLayer = total / (sizes.count - position)
      if position < layerLimit - growth, bytesPerLayer < cheapest.bytesPerLayer {
        cheapest = (position, bytesPerLayer)
      }
    }
    return kept < layerLimit ? kept : cheapest.kept
  }
}
