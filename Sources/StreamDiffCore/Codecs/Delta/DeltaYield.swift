/// Tracks whether signatures find matches. After a run of misses the sender only samples, until a sample matches.
struct DeltaYield: Sendable {
  struct Match: Sendable {
    var base: Int
    var bytes: Int
    var reusedBytes: Int
  }

  /// Bytes without a match after which the sender gives up on a base.
  private static let patientBytes = 1 << 20
  /// Bases without a match after which it expects nothing of new ones either.
  private static let patientBases = 8
  /// It then makes one of this many requests.
  private static let samplingInterval = 16

  private var missedBytes = 0
  private var missedBases = 0
  private var lastMissedBase: Int?
  private var declined = 0
  var pause = DeltaPause()
  private(set) var lastMatchedBase: Int?
  /// How many batches may wait for their signatures.
  private(set) var pipelineDepth = DeltaLimits.pipelinedBatches.lowerBound

  /// Begins with half of the deepest pipeline. If nothing matches, that wastes signatures for 8 MiB of values.
  mutating func expectMatches() { pipelineDepth = DeltaLimits.pipelinedBatches.upperBound / 2 }

  /// Takes the results of one batch.
  mutating func record(_ matches: [Match], leastShare: Double) {
    guard !matches.isEmpty else { return }
    var hasMatched = false
    for match in matches {
      // Signatures cost up to 2 % of the bytes, and do not compress.
      if match.reusedBytes * 16 >= match.bytes {
        missedBytes = 0
        missedBases = 0
        lastMatchedBase = match.base
        hasMatched = true
      } else {
        missedBytes += match.bytes
        if exchange(&lastMissedBase, with: match.base) != match.base { missedBases += 1 }
      }
    }
    let pays = hasMatched && pause.record(matches, leastShare: leastShare)
    let depths = DeltaLimits.pipelinedBatches
    pipelineDepth =
      pays ? min(depths.upperBound, pipelineDepth + 4) : max(depths.lowerBound, pipelineDepth - 1)
  }

  mutating func shouldRequest(base: Int) -> Bool {
    guard missedBytes >= Self.patientBytes, base == lastMissedBase || missedBases >= Self.patientBases else {
      return true
    }
    declined += 1
    return declined.isMultiple(of: Self.samplingInterval)
  }
}
