import StreamDiffCore
import StreamDiffSync

/// Decides which changes get a patch beside their layer. A patch is encoded once and fetched by every client, so it gets more
/// CPU time than a server gives to one.
enum PatchPolicy {
  /// A patch is held in memory until it is known to pay.
  private static let encoding = RootPatchPolicy(patchBytes: 32 << 20)
  /// The most new content in one patch. The encoder reads about twice as much from the storage.
  private static let contentBytes = 256 << 20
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
    case ...contentBytes: RootPatchPolicy.level(forPutBytes: header.putBytes)
    default: nil
    }
  }

  /// Blocks.
  /// - Parameter layerBytes: the stored size of the new layers.
  /// - Returns: `nil` unless the patch pays.
  static func encode(from base: RepositoryContent, to content: RepositoryContent, layerBytes: Int) throws
    -> RootPatch?
  {
    func patch(ofAtMost bytes: Int, level: (RootPatchHeader) -> Int32?) throws -> RootPatch? {
      let policy = RootPatchPolicy(patchBytes: min(encoding.patchBytes, max(smallBytes, bytes)))
      return try RootPatchEncoder.patch(
        from: base, to: content, kind: content.kind, policy: policy, level: level)
    }
    // The high levels take twenty times as long as a trial to find that new data resembles nothing.
    if (smallBytes..<trialLayerBytes).contains(layerBytes),
      try patch(ofAtMost: layerBytes / 16 * 15, level: { level(for: $0).map { min($0, trialLevel) } }) == nil
    {
      return nil
    }
    return try patch(ofAtMost: layerBytes / 4 * 3, level: level)
  }

  /// The newest patches that a client would apply in a row rather than fetch the layers.
  static func chain(_ patches: [RepositoryManifest.Patch], layerBytes: Int) -> [RepositoryManifest.Patch] {
    var chain = patches.suffix(RootPatchPolicy.chainLength)
    while chain.count > 1, chain.reduce(0, { $0 + $1.storedBytes }) > max(smallBytes, layerBytes) {
      chain.removeFirst()
    }
    return Array(chain)
  }
}
