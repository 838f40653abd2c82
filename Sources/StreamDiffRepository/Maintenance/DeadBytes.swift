import StreamDiffCore
import StreamDiffFiles

/// Counts the bytes that listed versions refer to, but that hold content which none of them has: entries that a later layer
/// has replaced or deleted, and patches that lead to removed versions.
///
/// A layer is counted in the first listed version that uses it, since later ones only add layers above it.
struct DeadBytes {
  private var previous: RepositoryManifest?
  /// The roots of the versions so far. A patch never leads to a later one.
  private var roots: [KeyspaceName: Set<Digest>] = [:]
  private(set) var total = 0

  /// Looks only at what removed versions have left.
  static func count(in catalog: Catalog, of versions: [RepositoryHead.Version]) async throws -> Int {
    let numbers = Set(versions.map(\.number))
    @Sendable func followsGap(_ number: UInt64) -> Bool { number > 1 && !numbers.contains(number - 1) }
    let besideGaps = versions.filter { followsGap($0.number) || !numbers.contains($0.number + 1) }
    var dead = DeadBytes()
    try await CodecThreads.pipeline(besideGaps, { try await catalog.manifest(of: $0) }) {
      if followsGap($0.version) { _ = try await dead.add($0, in: catalog) } else { dead.pass($0) }
    }
    return dead.total
  }

  /// Takes the next listed version.
  /// - Returns: its keyspaces that bring in layers with dead entries.
  mutating func add(_ manifest: RepositoryManifest, in catalog: Catalog) async throws -> Set<KeyspaceName> {
    var affected: Set<KeyspaceName> = []
    let previous: RepositoryManifest? = previous
    pass(manifest)
    for keyspace in manifest.storedKeyspaces {
      let earlier: RepositoryManifest.Keyspace? = previous?[keyspace.name]
      for patch in keyspace.patches
      where !isListed(patch.to, in: keyspace.name) && earlier?.patches.contains(patch) != true {
        total += patch.storedBytes
      }
      let shared: Int = zip(keyspace.layers, earlier?.layers ?? []).prefix { $0 == $1 }.count
      let bytes: Int = try await Self.hiddenBytes(in: Array(keyspace.layers.dropFirst(shared)), of: catalog)
      if bytes > 0 { affected.insert(keyspace.name) }
      total += bytes
    }
    return affected
  }

  private mutating func pass(_ manifest: RepositoryManifest) {
    previous = manifest
    for keyspace in manifest.storedKeyspaces {
      roots[keyspace.name, default: []].insert(keyspace.position.root)
    }
  }

  /// Whether one of the versions so far has this root.
  func isListed(_ root: Digest, in keyspace: KeyspaceName) -> Bool { roots[keyspace]?.contains(root) == true }

  /// The size of the entries in these layers that their upper ones replace or delete. It reads only indexes.
  private static func hiddenBytes(in layers: [RepositoryManifest.Layer], of catalog: Catalog) async throws
    -> Int
  {
    guard layers.count > 1 else { return 0 }
    let readers: [LayerReader] = try await CodecThreads.map(layers) {
      try await LayerReader(opening: $0, catalog.repository.source, catalog.codec)
    }
    @Sendable func visibleBytes(_ readers: [LayerReader]) throws -> Int {
      var bytes = 0
      try MergedIndex(readers: readers).scan(from: [], to: nil) { key, place in
        bytes += key.count + place.value.bytes
        return true
      }
      return bytes
    }
    return try await CodecThreads.pool.run {
      try readers.reduce(0) { try $0 + visibleBytes([$1]) } - visibleBytes(readers)
    }
  }
}
