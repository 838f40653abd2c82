import StreamDiffCore
import StreamDiffRepository
import Testing

@Suite struct MergePolicyTests {
  /// Rounds of changes to different keys, so that a merged layer is as large as its parts.
  private struct Simulation {
    var layers: [Int]
    var mostLayers = 0
    var changed = 0
    var written = 0

    mutating func round(_ bytes: Int, liveBytes: Int) {
      let kept = MergePolicy.keptLayers(of: layers, liveBytes: liveBytes)
      let layer = kept == 0 ? liveBytes : layers[kept...].reduce(bytes, +)
      layers.replaceSubrange(kept..., with: [layer])
      mostLayers = max(mostLayers, layers.count)
      changed += bytes
      written += layer
    }
  }

  @Test(
    "a day of equal rounds, ten seconds apart, needs at most 26 layers and writes each change under five times"
  )
  func equalRounds() {
    var simulation = Simulation(layers: [1 << 40])
    for _ in 0..<8640 { simulation.round(1000, liveBytes: 1 << 40) }
    #expect(simulation.mostLayers <= 26)
    #expect(simulation.written < 5 * simulation.changed)
  }

  @Test(
    "rounds of any size stay within the limits of layers, uploads and waste",
    arguments: 1...20 as ClosedRange<UInt64>)
  func unevenRounds(seed: UInt64) {
    var random = SplitMix64(seed: seed)
    var live = 1 << Int.random(in: 24...34, using: &random)
    let grows = Bool.random(using: &random)
    var simulation = Simulation(layers: [live])
    for _ in 0..<3000 {
      let bytes = 1 << Int.random(in: 0...24, using: &random)
      if grows { live += bytes }
      simulation.round(bytes, liveBytes: live)
      #expect(simulation.layers.reduce(0, +) <= 3 * live + 1)
    }
    #expect(simulation.mostLayers <= MergePolicy.layerLimit)
    #expect(simulation.written < 10 * simulation.changed)
  }

  @Test("layers that no merge would multiply still stay within the limit")
  func limit() {
    let halving = (0..<40).map { 1 << (45 - $0) }
    #expect(MergePolicy.keptLayers(of: Array(halving.prefix(31)), liveBytes: 1 << 46) == 31)
    #expect((1..<MergePolicy.layerLimit).contains(MergePolicy.keptLayers(of: halving, liveBytes: 1 << 46)))
  }

  @Test("a keyspace that has lost most of its content gets a new base")
  func shrunk() {
    #expect(MergePolicy.keptLayers(of: [1000, 10], liveBytes: 600) == 2)
    #expect(MergePolicy.keptLayers(of: [1000, 10], liveBytes: 400) == 0)
  }
}
