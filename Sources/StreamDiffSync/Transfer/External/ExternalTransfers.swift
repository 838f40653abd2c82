package import StreamDiffCore
import Synchronization

extension StreamDiffClient {
  /// Makes the covered keys of a keyspace equal to those of `source`.
  package func push(
    external source: any ExternalSource, to keyspace: KeyspaceName, options: PushOptions,
    observer: any TransferObserver
  ) async throws -> PushResult {
    // An unreachable server is reported before the source is read.
    try await open()
    var transfer = PushTransfer(source: source.name, keyspace: keyspace, options: options, observer: observer)
    transfer.external = source
    return try await transfer.run(self)
  }

  /// Makes the covered keys of `destination` equal to those of a keyspace.
  package func pull(
    _ keyspace: KeyspaceName, external destination: any ExternalDestination, options: PullOptions,
    observer: any TransferObserver
  ) async throws -> PullResult {
    let start = TransferStart(self)
    try await requirePlain(keyspace, for: destination)
    let pull = ExternalPull(
      keyspace: keyspace, destination: destination, options: options, observer: observer)
    var result = try await pull.run(self)
    start.finish(&result.summary)
    return result
  }

  /// Compares the covered keys. The result's two roots differ if the keyspace also has other keys.
  package func verify(
    external source: any ExternalSource, against keyspace: KeyspaceName, observer: any TransferObserver,
    onFound: @escaping @Sendable ([VerifyResult.Difference]) -> Void
  ) async throws -> VerifyResult {
    struct Found {
      var listed: [VerifyResult.Difference] = []
      var count = 0
      var uncovered = 0
    }
    try await requirePlain(keyspace, for: source)
    let content = try await ExternalContent(reading: source, excluding: .none, observer: observer)
    let state = Mutex(Found())
    var options = SyncOptions(keyspace: keyspace, kind: .plain, session: .random())
    options.isCompareOnly = true
    options.deletions = .allowed
    options.order = .byKey
    options.onCompare = { _ in state.withLock { $0 = Found() } }
    options.onPlan = { _, operations in
      let differences = operations.filter { content.covers($0.key) }.map {
        VerifyResult.Difference(
          key: $0.key, kind: $0.change == .delete ? .missing : $0.expectation == .absent ? .extra : .differs)
      }
      state.withLock { found in
        found.listed += differences.prefix(VerifyResult.maximumListed - found.listed.count)
        found.count += differences.count
        found.uncovered += operations.count - differences.count
      }
      onFound(differences)
    }
    let root = try await push(content, options: options).outcome.position.content.root
    let found = state.withLock { $0 }
    var result = VerifyResult(
      isEqual: found.uncovered == 0 ? root == content.tree.root : found.count == 0, differences: found.listed,
      differenceCount: found.count, entries: content.tree.count, root: root, localRoot: content.tree.root)
    result.unsupported = UnsupportedKeys(content.skipped)
    return result
  }

  private func requirePlain(_ keyspace: KeyspaceName, for source: any ExternalSource) async throws {
    try await open()
    guard try await kind(of: keyspace) == .plain else {
      throw ClientFailure(.refused, "\(keyspace) is a directory keyspace; \(source.name) needs a plain one")
    }
  }
}

/// The keys of an `ExternalSource` that a keyspace cannot represent.
package struct UnsupportedKeys: Sendable {
  /// The first `SkippedEntry.maximumListed` keys.
  package let listed: [SkippedEntry]
  package let count: Int

  init(_ skipped: SkippedEntries = SkippedEntries()) {
    listed = skipped.listed
    count = skipped.count
  }
}
