public import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

extension StreamDiffClient {
  /// Whether the keyspace was created by `push --archive`.
  public func isArchive(_ keyspace: KeyspaceName) async throws(ClientFailure) -> Bool {
    let top = try await fetch(DirectoryKey.top, in: keyspace)
    let isArchive = top.kind == .directory && top.value != nil
    connection.version?.followed?.wasArchive.withLock { $0 = top.kind == .directory ? isArchive : nil }
    return isArchive
  }

  /// Reads the records of paths, several at a time. A path that is gone has none.
  package func forEachRecord(
    of paths: [[UInt8]], in keyspace: KeyspaceName, _ visit: ([UInt8], DirectoryRecord) -> Void
  ) async throws {
    let window = 64
    try await withThrowingTaskGroup(of: ([UInt8], [UInt8]?).self) { group in
      for index in 0..<paths.count + window {
        if index >= window, let (path, value) = try await group.next(), let value {
          visit(path, try DirectoryRecord(decoding: value, path: path))
        }
        guard index < paths.count else { continue }
        group.addTask {
          (paths[index], try await self.fetch(DirectoryKey.record(paths[index]), in: keyspace).value)
        }
      }
    }
  }

  package func keys(after key: [UInt8], limit: Int, in keyspace: KeyspaceName) async throws -> [[UInt8]] {
    try await entries(after: key, limit: limit, keysOnly: true, in: keyspace).map(\.key)
  }

  package func entries(after key: [UInt8] = [], limit: Int, in keyspace: KeyspaceName) async throws -> [(
    key: [UInt8], value: [UInt8]
  )] {
    try await entries(after: key, limit: limit, keysOnly: false, in: keyspace)
  }

  private func entries(after key: [UInt8], limit: Int, keysOnly: Bool, in keyspace: KeyspaceName) async throws
    -> [(key: [UInt8], value: [UInt8])]
  {
    let request = ScanRequest(
      keyspace: keyspace.description, after: key, limit: UInt64(limit), keysOnly: keysOnly,
      isLocal: readsLocally)
    return try await connection.run { rpc in
      let stream = try await rpc.open(Self.path("KeyValue/Scan"))
      return try await IdleTimeout.run(on: stream) {
        try await stream.sendLast(request.encode())
        var entries: [(key: [UInt8], value: [UInt8])] = []
        while let page = try await stream.next(), entries.count <= limit {
          let response = try ScanResponse(decoding: page)
          try await connection.checkVersion(response.version)
          entries += response.entries.map { (key: $0.key, value: $0.value) }
        }
        return entries
      }
    }
  }
}
