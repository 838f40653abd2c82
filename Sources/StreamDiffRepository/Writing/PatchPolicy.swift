import StreamDiffCore
import StreamDiffFiles

/// Decides which changes get a patch beside their layer. A patch is encoded once and fetched by every client, so it gets more
/// CPU time than a server gives to one.
package enum PatchPolicy {
  /// A patch waits in a temporary file until it is known to pay. A manifest lists no larger one.
  private static let encoding = RootPatchPolicy(
    patchBytes: RepositoryLimits.patchParts * RepositoryLimits.partBytes)
  /// The largest patch if `TMPDIR` has no space for a larger one.
  private static let memoryOnlyBytes = 32 << 20
  /// From this size of the new layers, samples cost much less than a trial.
  private static let sampledLayerBytes = 4 << 20
  /// Up to this size a patch pays even if it saves no bytes, because a client then needs no index.
  private static let smallBytes = 1 << 20
  private static let trialLevel: Int32 = 3
  /// For larger layers, the encoder uses a quick level anyway, and gives up by itself.
  private static let trialLayerBytes = 32 << 20
  /// A few changed entries of a plain keyspace are as cheap to fetch from their layer.
  private static let leastPlainBytes = 256 << 10

  /// - Parameter writtenBytes: the keys and values of the new layers, which include merged ones.
  static func isWorthComparing(
    _ kind: KeyspaceKind, from old: KeyspacePosition, to new: KeyspacePosition, writtenBytes: Int
  ) -> Bool {
    encoding.isWorthEncoding(from: old, to: new) && (kind == .directory || writtenBytes >= leastPlainBytes)
  }

  /// The zstd level for a patch; `nil` if it is not worth encoding.
  private static func level(for header: RootPatchHeader) -> Int32? {
    switch header.putBytes {
    case ..<leastPlainBytes where header.kind == .plain: nil
    case ...(16 << 20): 15
    default: RootPatchPolicy.level(forPutBytes: header.putBytes)
    }
  }

  /// Blocks.
  /// - Parameter layerBytes: the stored size of the new layers.
  /// - Returns: `nil` unless a patch pays.
  static func encode(
    from base: RepositoryContent, to content: RepositoryContent, layerBytes: Int, stage: StageMeter
  ) throws -> RootPatch? {
    stage.begin(.encodingPatch)
    // Samples of the whole base would cost a request each.
    let encoder = try RootPatchEncoder(
      from: base, to: content, kind: content.kind, searches: base.localCopy != nil)
    guard let level = level(for: encoder.header) else { return nil }
    let total = UInt64(encoder.header.putBytes)
    func patch(ofAtMost bytes: Int, level: Int32) throws -> RootPatch? {
      let policy = RootPatchPolicy(patchBytes: min(encoding.patchBytes, max(smallBytes, bytes)))
      let files = PatchFiles.temporary()
      let memoryBytes = files.budget > memoryOnlyBytes ? PatchSpool.memoryBytes : memoryOnlyBytes
      return try encoder.patch(
        policy: policy, into: PatchSpool(memoryBytes: memoryBytes, files: files), level: level
      ) { stage.begin(.encodingPatch, done: UInt64($0.content), of: total) }
    }
    var needsTrial = (smallBytes..<trialLayerBytes).contains(layerBytes) && level > trialLevel
    if layerBytes >= sampledLayerBytes {
      let estimate = try encoder.estimate()
      if estimate.savesLittle, estimate.output > layerBytes / 16 * 15 { return nil }
      if estimate.content > 0, estimate.output < layerBytes / 2 { needsTrial = false }
    }
    // The high levels take twenty times as long as a trial to find that new data resembles nothing.
    if needsTrial, try patch(ofAtMost: layerBytes / 16 * 15, level: trialLevel) == nil { return nil }
    return try patch(ofAtMost: layerBytes / 4 * 3, level: level)
  }

  /// The newest patches that a client would apply in a row rather than fetch the layers.
  package static func chain(
    _ patches: [RepositoryManifest.Patch], layerBytes: Int
  ) -> [RepositoryManifest.Patch] {
    var chain = patches.preferred.suffix(RootPatchPolicy.chainLength)
    while chain.count > 1, chain.reduce(0, { $0 + $1.storedBytes }) > max(smallBytes, layerBytes) {
      chain.removeFirst()
    }
    return Array(chain)
  }
}
