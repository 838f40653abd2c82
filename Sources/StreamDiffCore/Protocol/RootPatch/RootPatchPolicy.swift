/// Decides whether a patch is better than a comparison with deltas, and how much CPU time it gets.
package struct RootPatchPolicy: Hashable, Sendable {
  /// The most patches that one receiver applies in a row. Each adds a layer to its reads.
  package static let chainLength = 16
  /// Up to this size a patch pays even if it saves no bytes, because it saves round trips.
  private static let smallBytes = 4 << 20
  /// The needless bytes in a chain that are cheaper than the round trips of a comparison.
  private static let toleratedWaste = 64 << 10
  /// The output up to which a patch may save nothing over compression alone.
  private static let trialBytes = 16 << 20
  /// The content that an encoder compresses without gain before it samples the rest.
  private static let fruitlessBytes = 1 << 20

  /// The size of the largest patch.
  package var patchBytes: Int
  /// A `FirstCopy` has no base. It pays if the content shrinks.
  package var isFirstCopy: Bool = false

  package init(patchBytes: Int) { self.patchBytes = patchBytes }

  /// Whether to start encoding. Mere growth gains little from a base.
  package func isWorthEncoding(from old: KeyspacePosition, to new: KeyspacePosition) -> Bool {
    guard patchBytes > 0, old.root != new.root, new.entries > 0 else { return false }
    return isFirstCopy || old.entries > 0 && new.bytes - old.bytes <= max(Self.trialBytes, 4 * old.bytes)
  }

  /// The size beyond which a patch with this header saves too little, or does not fit.
  package func largestPatch(_ header: RootPatchHeader) -> Int {
    min(patchBytes, max(isFirstCopy ? 0 : Self.smallBytes, header.putBytes / 4 * 3))
  }

  /// Whether a patch of frames like this one might not pay.
  package func isFruitless(_ frame: RootPatchProgress) -> Bool {
    isFirstCopy ? frame.output > frame.content / 4 * 3 : frame.savesLittle
  }

  /// Whether a machine on a fast link has this rough patch sooner than the server could encode a smaller one. Signatures
  /// find little in arrays of numbers, for example.
  package static func isWorthPassingOn(rough patch: RootPatch) -> Bool {
    patch.byteCount <= min(32 << 20, max(256 << 10, patch.header.putBytes / 2))
  }

  /// Whether to estimate the whole patch from samples before the encoding continues.
  /// - Parameter fruitless: the content of the fruitless frames so far.
  package func needsEstimate(_ header: RootPatchHeader, fruitless: Int) -> Bool {
    fruitless >= Self.fruitlessBytes && header.putBytes > 2 * Self.smallBytes
  }

  /// Whether to continue, given an estimate of the whole patch. Samples compress less well than whole frames do.
  package func isWorthContinuing(_ header: RootPatchHeader, estimate: RootPatchProgress) -> Bool {
    estimate.output / 9 * 8 <= largestPatch(header)
      && (isFirstCopy || estimate.output <= Self.trialBytes || !estimate.savesLittle)
  }

  /// Whether to send these patches in a row. A long chain may rewrite the same content many times.
  package func pays(_ chain: [RootPatch]) -> Bool {
    guard let target = chain.last?.header.to, chain.count <= Self.chainLength else { return false }
    let bytes = chain.reduce(0) { $0 + $1.byteCount }
    let written = chain.reduce(0) { $0 + $1.header.putBytes }
    // Each step of a model rewrites nearly all of it. Decoding that is still quicker than sending much more.
    let isQuick =
      written <= max(Self.smallBytes, 4 * target.bytes)
      || bytes <= target.bytes / 4 && written / chain.count <= 2 * target.bytes
    return chain.count == 1
      || bytes <= max(64 << 10, target.bytes / 2) && isQuick
        && !Self.isWasteful(chain)
  }

  /// Whether a chain spends much on content that a comparison would not send. A comparison sends at most the content
  /// that is new at the end, and compression and deltas usually save half of that.
  private static func isWasteful(_ chain: [RootPatch]) -> Bool {
    let (new, needless) = ChangeSample.estimate(chain.map(\.sample))
    let waste = zip(chain, needless).reduce(0) { $0 + min($1.0.byteCount, $1.1) }
    return waste > toleratedWaste + new / 2
  }

  /// Whether a mirror's round of known changes is worth an encoding. Rounds of a few puts come many times a second.
  package static func pays(forMirroring changes: [PlannedOperation], in kind: KeyspaceKind) -> Bool {
    guard kind == .plain else { return !changes.isEmpty }
    var replacedBytes = 0
    for change in changes where change.expectation != .absent {
      if case .put(let bytes) = change.change { replacedBytes += bytes }
    }
    return replacedBytes >= 256 << 10
  }

  /// The zstd level for a patch. Level 9 saves about 7 % of level 3's bytes, and takes over three times as long.
  package static func level(forPutBytes bytes: Int, effort: PatchEffort = .thorough) -> Int32 {
    bytes <= (effort == .quick ? 2 << 20 : 64 << 20) ? 9 : 3
  }
}
