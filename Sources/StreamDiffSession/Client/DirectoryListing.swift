public import StreamDiffCore

/// Reads files and paths of a directory keyspace key by key, for the command line's `get` and `scan`.
public enum DirectoryListing {
  /// A piece or page that the record lists no longer exists, because a push has replaced the file.
  private struct Replaced: Error {}

  /// Limits the reads of a file that is replaced again and again.
  package static let maximumAttempts: Int = 10

  /// Hands the bytes of the file at `path`, or the target of the link, to `emit`: piece by piece, each verified.
  ///
  /// - Returns: `false` when there is no such file.
  /// - Throws: `ClientFailure`, also for a directory. What `emit` got before is then incomplete.
  public static func read(
    _ path: [UInt8], in keyspace: KeyspaceName, from client: StreamDiffClient,
    _ emit: ([UInt8]) throws -> Void
  ) async throws -> Bool {
    try await withDefaultVersion(of: keyspace, client) {
      try await read(entry: path, in: keyspace, from: $0, emit)
    }
  }

  /// Gives `body` the isolation of this type's functions, so that it can pass on closures that are not sendable.
  private static func withDefaultVersion(
    of keyspace: KeyspaceName, _ client: StreamDiffClient, _ body: (StreamDiffClient) async throws -> Bool
  ) async throws -> Bool {
    try await client.read(.unnamed, of: keyspace, expectsVersions: false) { try await body($0) }
  }

  private static func read(
    entry path: [UInt8], in keyspace: KeyspaceName, from client: StreamDiffClient,
    _ emit: ([UInt8]) throws -> Void
  ) async throws -> Bool {
    let name = path.last == UInt8(ascii: "/") ? Array(path.dropLast()) : path
    let isFound = try await read(name, in: keyspace, from: client, emit: emit) {
      try await client.get(DirectoryKey.record(name), in: keyspace).value
    }
    if isFound { return true }
    let directory = DirectoryKey.record(name + [UInt8(ascii: "/")])
    guard try await client.get(directory, in: keyspace).value == nil else {
      throw ClientFailure(.failed, "\(printable(name)) is a directory; `ls` lists what it holds")
    }
    return false
  }

  /// Emits the content of a file. If a push replaces the file before the first piece is emitted, the read starts again.
  ///
  /// - Parameter currentRecord: fetches the file's record; `nil` if there is none.
  /// - Returns: whether the file exists.
  package static func read(
    _ name: [UInt8], in keyspace: KeyspaceName, from client: StreamDiffClient,
    emit: ([UInt8]) throws -> Void, currentRecord: () async throws -> [UInt8]?
  ) async throws -> Bool {
    for _ in 0..<maximumAttempts {
      guard let record = try await currentRecord() else { return false }
      var hasEmitted = false
      do {
        try await read(record: record, of: name, in: keyspace, from: client) { bytes in
          hasEmitted = true
          try emit(bytes)
        }
        return true
      } catch is Replaced {
        if hasEmitted { break }
      }
    }
    throw ClientFailure(.failed, "\(printable(name)) was changed while it was read; try again")
  }

  /// Emits the content that a record lists. Each piece is checked against the record.
  private static func read(
    record value: [UInt8], of name: [UInt8], in keyspace: KeyspaceName, from client: StreamDiffClient,
    _ emit: ([UInt8]) throws -> Void
  ) async throws {
    switch try DirectoryRecord(decoding: value, path: name).content {
    case .directory: throw ClientFailure(.failed, "/ is a directory; `ls` lists what it holds")
    case .link(let target): try emit(target)
    case .file(let depth, _, let items):
      var stream = depth > 0 || items.count > 1 ? PieceStream(name, in: keyspace, from: client) : nil
      defer { stream?.close() }
      for item in items {
        let pieces = depth == 0 ? [item] : try await page(item, of: name, in: keyspace, from: client)
        for piece in pieces {
          if let bytes = await stream?.next(piece) {
            try emit(bytes)
          } else {
            let key = DirectoryKey.piece(name, piece.digest)
            try emit(try await fetch(key, piece, of: name, in: keyspace, from: client))
          }
        }
      }
    }
  }

  private static func page(
    _ item: DirectoryRecord.Item, of path: [UInt8], in keyspace: KeyspaceName, from client: StreamDiffClient
  ) async throws -> [DirectoryRecord.Item] {
    let bytes = try await fetch(
      DirectoryKey.page(path, item.digest), item, of: path, in: keyspace, from: client)
    guard let pieces = PieceList.decode(page: bytes) else {
      throw ClientFailure(.verification, "\(printable(path)): a damaged list of pieces")
    }
    return pieces
  }

  private static func fetch(
    _ key: [UInt8], _ item: DirectoryRecord.Item, of path: [UInt8], in keyspace: KeyspaceName,
    from client: StreamDiffClient
  ) async throws -> [UInt8] {
    guard let bytes = try await client.get(key, in: keyspace).value else { throw Replaced() }
    guard SHA256.digest(bytes) == item.digest else {
      throw ClientFailure(.verification, "\(printable(path)): a piece is not what its digest says")
    }
    return bytes
  }

  /// The path whose record has this key, which `scan` lists; `nil` for other keys.
  public static func path(ofRecord key: [UInt8]) -> [UInt8]? {
    DirectoryKey.isRecord(key) && key != DirectoryKey.top ? Array(key.dropLast()) : nil
  }

  /// The path that a key belongs to.
  public static func path(of key: [UInt8]) -> [UInt8] { Array(DirectoryKey.path(of: key)) }
}
