import StreamDiffCore

/// Decides which changes get a patch beside their layer. A patch is encoded once and fetched by every client, so it gets more
/// CPU time than a server gives to one.
enum PatchPolicy {
  /// A patch is held in memory until it is known to pay.
  static let encoding = RootPatchPolicy(patchBytes: 32 << 20)
  /// The most new content in one patch. The encoder reads about twice as much from the storage.
  private static let contentBytes = 256 << 20
  /// Up to this size a patch pays even if it saves no bytes, because a client then needs no index.
  private static let smallBytes = 1 << 20
  /// A few changed entries of a plain keyspace are as cheap to fetch from their layer.
  private static let leastPlainBytes = 256 << 10

  /// - Parameter writtenBytes: the keys and values of the new layers, which include merged ones.
  static func isWorthComparing(
    _ kind: KeyspaceKind, from old: KeyspacePosition, to new: KeyspacePosition, writtenBytes: Int
  ) -> Bool {
    encoding.isWorthEncoding(from: old, to: new) && (kind == .directory || writtenBytes >= leastPlainBytes)
  }

  /// The zstd level for a patch; `nil` if it is not worth encoding.
  static func level(for header: RootPatchHeader) -> Int32? {
    switch header.putBytes {
    case ..<leastPlainBytes where header.kind == .plain: nil
    case ...(16 << 20): 15
    case ...contentBytes: RootPatchPolicy.level(forPutBytes: header.putBytes)
    default: nil
    }
  }

  /// - Parameter layerBytes: the stored size of the new layers.
  static func pays(patchBytes: Int, layerBytes: Int) -> Bool {
    patchBytes <= max(smallBytes, layerBytes / 4 * 3)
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
