import StreamDiffCore

/// With `--file`, the mode belongs to the local file: a pull keeps it, and a verification does not count it.
enum SingleFileMode {
  /// Warns if the keyspace's file has another mode than the local one.
  /// - Returns: the mode in the keyspace; `nil` if the file is gone.
  @discardableResult
  static func compare(
    _ local: UInt16, of location: TransferLocation, with name: [UInt8], in keyspace: KeyspaceName,
    _ client: StreamDiffClient, _ observer: any TransferObserver
  ) async throws -> UInt16? {
    guard let value = try await client.get(DirectoryKey.record(name), in: keyspace).value else { return nil }
    let mode = try DirectoryRecord(decoding: value, path: name).mode & ~DirectoryRecord.setIDBits
    if mode != local {
      observer.warn(
        "\(location.name) keeps its mode \(String(local, radix: 8)); the file has mode \(String(mode, radix: 8)) "
          + "in the keyspace")
    }
    return mode
  }
}
