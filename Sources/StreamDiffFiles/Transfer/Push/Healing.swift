package import StreamDiffCore
import StreamDiffWire
import Synchronization

/// Supplies intact values to replicas that ask for them. The source is read once, and only if a replica has damage.
package final class Healing: Sendable {
  private let location: TransferLocation
  private let opened: OpenedSource
  private let keyspace: KeyspaceName
  private let options: PushOptions
  private let observer: any TransferObserver
  private let scanned: Mutex<(any SyncSource)?> = Mutex(nil)
  private let older: Mutex<OlderValues?> = Mutex(nil)

  /// - Parameter options: only those that say how to read the source have an effect.
  package init(
    from location: TransferLocation, to keyspace: KeyspaceName, options: PushOptions,
    observer: any TransferObserver
  ) async throws {
    opened = try await OpenedSource.open(location, as: options.format, copying: options.copiedLinks(for: nil))
    (self.location, self.keyspace, self.options, self.observer) = (location, keyspace, options, observer)
  }

  /// Heals the replica that `client` is connected to.
  package func run(_ client: StreamDiffClient) async throws(ClientFailure) -> HealResult {
    try await client.heal(HealRequest(keyspace: keyspace.description)) { try await self.values(for: $0) }
  }

  private func values(for response: HealResponse) async throws -> [HealRequest.Value] {
    let source = try await source(for: response)
    return try await FileThreads.run { () throws in
      let found = try source.intactValues(for: response)
      let supplied = Set(found.map { Int($0.position) })
      let missing = response.damaged.enumerated().filter { !supplied.contains($0.offset) }
      let older = try self.olderValues(of: missing.map(\.element.digest))
      return found
        + missing.compactMap { position, entry in
          older[entry.digest].map { HealRequest.Value(position: UInt32(position), bytes: $0) }
        }
    }
  }

  /// Searches the tagged versions if the source is an export. Blocks.
  private func olderValues(of digests: [Digest]) throws -> [Digest: [UInt8]] {
    guard !digests.isEmpty, case .export(let reader) = opened else { return [:] }
    let index = try older.withLock { $0 } ?? OlderValues(of: options.exportedKeyspace ?? keyspace, in: reader)
    older.withLock { $0 = index }
    return try index.values(of: digests)
  }

  private func source(for response: HealResponse) async throws -> any SyncSource {
    if let source = scanned.withLock({ $0 }) { return source }
    var (opened, format) = (opened, options.format)
    if format == .file, let key = response.damaged.first?.key {
      // The copy of a single file may have any name.
      opened = try await OpenedSource.open(
        location, as: format, fileName: DirectoryListing.path(of: key), copying: options.copiedLinks(for: nil)
      )
    } else if format == .automatic, response.isArchive, case .tree = opened {
      format = .archive
    }
    let local = try await LocalSource.scan(
      opened, keyspace: options.exportedKeyspace ?? keyspace, as: format,
      excluding: try options.exclusions(for: location), isComplete: false, takesNewest: true,
      observer: observer)
    for entry in local.unread.prefix(PlanSummary.listed) {
      observer.warn("could not read \(printable(entry.path)): \(entry.error.detail)")
    }
    scanned.withLock { $0 = local.content }
    return local.content
  }
}
