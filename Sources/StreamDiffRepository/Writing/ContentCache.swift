import StreamDiffCore
import Synchronization

/// Keeps the trees and indexes of keyspaces from one version to the next, so that a round costs what it changes.
///
/// It also keeps the content at each lower layer, which a merge builds on. Their trees share most of their nodes.
final class ContentCache: Sendable {
  private let contents = Mutex<[KeyspaceName: [RepositoryContent]]>([:])

  /// The content of a keyspace's lowest layers.
  func content(of keyspace: RepositoryManifest.Keyspace, layers count: Int, in catalog: Catalog) async throws
    -> RepositoryContent
  {
    guard count > 0 else { return RepositoryContent(emptyOf: keyspace.kind) }
    let known = contents.withLock { $0[keyspace.name] ?? [] }.filter { $0.isPart(of: keyspace) }
    if let content = known.first(where: { $0.layers.count == count }) { return content }
    let nearest = known.min { abs($0.layers.count - count) < abs($1.layers.count - count) }
    let content =
      count == keyspace.layers.count
      ? try await catalog.content(of: keyspace, reusing: nearest)
      : try await catalog.content(of: keyspace, lowestLayers: count, reusing: nearest)
    add(content, of: keyspace.name)
    return content
  }

  func add(_ content: RepositoryContent, of keyspace: KeyspaceName) {
    contents.withLock { $0[keyspace, default: []].append(content) }
  }

  /// Forgets what is not part of a version, such as merged layers and those of a round that failed.
  func keepParts(of manifest: RepositoryManifest?) {
    contents.withLock { contents in
      for (name, known) in contents {
        contents[name] = manifest?[name].map { keyspace in known.filter { $0.isPart(of: keyspace) } }
      }
    }
  }

  func forget(_ keyspace: KeyspaceName) { contents.withLock { $0[keyspace] = nil } }
}

extension RepositoryContent {
  fileprivate func isPart(of keyspace: RepositoryManifest.Keyspace) -> Bool {
    kind == keyspace.kind && keyspace.layers.starts(with: layers)
  }
}
