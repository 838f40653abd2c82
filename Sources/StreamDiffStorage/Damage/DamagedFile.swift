package import StreamDiffCore

/// A file of a directory keyspace with a value that cannot be read, in the stored entries or in an old version.
package struct DamagedFile: Hashable, Sendable, CustomStringConvertible {
  package let keyspace: KeyspaceName
  /// The key of that value. It begins with the file's path and a zero byte.
  let key: [UInt8]

  package var path: [UInt8] { Array(key.prefix { $0 != 0 }) }
  package var description: String { "the file \"\(printable(path))\" of keyspace \(keyspace)" }
  package var remedy: String { "on a single server, \(Self.remedy(in: keyspace))" }

  package static func remedy(in keyspace: KeyspaceName) -> String {
    "run `streamdiff push SOURCE --keyspace \(keyspace) --repair` with an intact copy"
  }
}

extension StorageError {
  /// The error of reading a key. If it is damage in a directory keyspace, it names the file.
  func affecting(_ key: some Sequence<UInt8>, in keyspace: KeyspaceRecord) -> StorageError {
    guard code == .damaged, file == nil, keyspace.kind == .directory else { return self }
    var error = self
    error.file = DamagedFile(keyspace: keyspace.name, key: Array(key))
    return error
  }

  /// The error for a snapshot, which `push --repair` does not reach.
  package var withoutRemedy: StorageError {
    StorageError(code, path: path, offset: offset, detail + (file.map { "; this affects \($0)" } ?? ""))
  }

  /// Whether `StateStore.knownDamage` reports this damage until it is gone.
  package var isTrackedDamage: Bool { file != nil || isPackDamage }
}
