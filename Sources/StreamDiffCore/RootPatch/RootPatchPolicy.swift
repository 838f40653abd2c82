/// Decides whether a patch is better than a comparison with deltas, and how much CPU time it gets.
package struct RootPatchPolicy: Hashable, Sendable {
  /// The most patches that one receiver applies in a row. Each adds a layer to its reads.
  package static let chainLength = 16
  /// Up to this size a patch pays even if it saves no bytes, because it saves round trips.
  private static let smallBytes = 4 << 20
  /// The needless bytes in a chain that are cheaper than the round trips of a comparison.
  private static let toleratedWaste = 64 << 10
  /// The output after which an encoder gives up on content that does not compress.
  private static let trialBytes = 16 << 20
  /// The most new content in one patch. The encoder takes several seconds for it, and holds two views meanwhile.
  private static let contentBytes = 1 << 30

  /// The size of the largest patch.
  package var patchBytes: Int

  package init(patchBytes: Int) { self.patchBytes = patchBytes }

  /// Whether to start encoding. A first copy has no base, and mere growth gains little from one.
  package func isWorthEncoding(from old: KeyspacePosition, to new: KeyspacePosition) -> Bool {
    patchBytes > 0 && old.root != new.root && old.entries > 0 && new.entries > 0
      && new.bytes - old.bytes <= min(Self.contentBytes, max(Self.trialBytes, 4 * old.bytes))
  }

  /// Whether to continue an encoding that has turned `content` bytes of new values into `output` bytes.
  package func isWorthContinuing(_ header: RootPatchHeader, content: Int, output: Int) -> Bool {
    output <= patchBytes && content <= Self.contentBytes
      && output <= max(Self.smallBytes, header.putBytes / 4 * 3)
      && output <= max(Self.trialBytes, content / 10 * 9)
  }

  /// Whether an encoding that continues will probably pay, so that its output is worth the memory.
  package func isPromising(content: Int, output: Int) -> Bool {
    output <= max(Self.smallBytes, content / 10 * 9)
  }

  /// Whether to send these patches in a row. A long chain may rewrite the same content many times.
  package func pays(_ chain: [RootPatch]) -> Bool {
    guard let target = chain.last?.header.to, chain.count <= Self.chainLength else { return false }
    let bytes = chain.reduce(0) { $0 + $1.bytes.count }
    let written = chain.reduce(0) { $0 + $1.header.putBytes }
    return chain.count == 1
      || bytes <= max(64 << 10, target.bytes / 2) && written <= max(Self.smallBytes, 4 * target.bytes)
        && !Self.isWasteful(chain)
  }

  /// Whether a chain spends much on content that a comparison would not send. A comparison sends at most the content
  /// that is new at the end, and compression and deltas usually save half of that.
  private static func isWasteful(_ chain: [RootPatch]) -> Bool {
    let (new, needless) = ChangeSample.estimate(chain.map(\.sample))
    let waste = zip(chain, needless).reduce(0) { $0 + min($1.0.bytes.count, $1.1) }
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

  /// The zstd level for a patch. On edited text, level 9 saves 6 % of level 3's bytes and takes half as long again.
  package static func level(forPutBytes bytes: Int) -> Int32 { bytes <= 64 << 20 ? 9 : 3 }
}
