package import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire
import Synchronization

/// What one replica has healed.
package struct HealResult: Sendable {
  package let nodeID: UInt64
  /// Damaged values that were replaced, and those that the source does not have.
  package let healed: Int
  package let remaining: Int
  /// The first files or keys that are still damaged.
  package let remainingNames: [[UInt8]]
}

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
    do {
      return try await client.connection.run { rpc in
        try await self.exchange(on: rpc.open(StreamDiffClient.path("Group/Heal")))
      }
    } catch {
      throw StreamDiffClient.failure(error, of: "push --repair")
    }
  }

  private func exchange(on stream: ClientStream) async throws -> HealResult {
    defer { stream.cancel() }
    let (asked, answered) = (Count(), Count())
    return try await IdleTimeout.run(
      on: stream, progress: { asked.value }, isBusy: { asked.value > answered.value }
    ) {
      try await stream.send(HealRequest(keyspace: keyspace.description).encode())
      var last = HealResponse()
      while let bytes = try await stream.next() {
        asked.add(1)
        last = try HealResponse(decoding: bytes)
        let answer = last.damaged.isEmpty ? nil : HealRequest(values: try await values(for: last))
        answered.add(1)
        if let answer { try await stream.send(answer.encode()) }
      }
      guard last.isComplete else {
        throw ClientFailure(.failed, "the server ended the call without a result")
      }
      return HealResult(
        nodeID: last.nodeID.rawValue, healed: last.healed, remaining: last.remaining,
        remainingNames: last.remainingNames)
    }
  }

  private func values(for response: HealResponse) async throws -> [HealRequest.Value] {
    let source = try await source(for: response)
    return try await FileThreads.run { () throws in
      var values: [HealRequest.Value] = []
      var missing: [(position: Int, digest: Digest)] = []
      for (position, entry) in response.damaged.enumerated() {
        var records: [DigestRecord] = []
        try source.readRecords(from: entry.key, to: entry.key + [0], limit: 1, into: &records)
        guard records.first?.digest == entry.digest else {
          missing.append((position, entry.digest))
          continue
        }
        try source.readValues(of: [entry.key]) { _, value in
          values.append(
            HealRequest.Value(position: UInt32(position), bytes: value.withUnsafeBytes { [UInt8]($0) }))
        }
      }
      let older = try self.olderValues(of: missing.map(\.digest))
      for (position, digest) in missing {
        if let bytes = older[digest] {
          values.append(HealRequest.Value(position: UInt32(position), bytes: bytes))
        }
      }
      return values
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
      excluding: try options.exclusions(for: location), isComplete: false, observer: observer)
    for entry in local.unread.prefix(PlanSummary.listed) {
      observer.warn("could not read \(printable(entry.path)): \(entry.error.detail)")
    }
    scanned.withLock { $0 = local.content }
    return local.content
  }
}
