package import StreamDiffCore

/// A file of a directory keyspace with a value that cannot be read, in the stored entries or in an old version.
package struct DamagedFile: Hashable, Sendable, CustomStringConvertible {
  package let keyspace: KeyspaceName
  /// The key of that value. It begins with the file's path and a zero byte.
  let key: [UInt8]
  /// The retained versions that are known to be affected, the oldest first.
  package var versions: [VersionLabel] = []

  package var path: [UInt8] { Array(key.prefix { $0 != 0 }) }
  package var description: String {
    "the file \"\(printable(path))\" of keyspace \(keyspace)" + VersionLabel.suffix(for: versions)
  }
  package var remedy: String { "unless another member has it, \(Self.remedy(in: keyspace))" }

  package static func remedy(in keyspace: KeyspaceName) -> String {
    "run `streamdiff push SOURCE --keyspace \(keyspace) --repair` with an intact copy"
  }
}

/// A version as a message names it: `v3 (stable)`.
package struct VersionLabel: Hashable, Sendable, CustomStringConvertible {
  private static let listed: Int = 8

  package let number: VersionNumber
  let tags: [VersionTag]

  package var description: String {
    tags.isEmpty ? "\(number)" : "\(number) (\(tags.map(\.description).joined(separator: ", ")))"
  }

  /// ` in v1, v3 (stable)`, or nothing. A long list prefers tagged and recent versions.
  package static func suffix(for versions: some Sequence<VersionLabel>) -> String {
    let all = Set(versions).sorted {
      ($0.tags.isEmpty ? 0 : 1, $0.number) > ($1.tags.isEmpty ? 0 : 1, $1.number)
    }
    guard !all.isEmpty else { return "" }
    let named = all.prefix(listed).sorted { $0.number < $1.number }.map(\.description)
    return " in " + named.joined(separator: ", ")
      + (all.count > listed ? " and \(all.count - listed) more" : "")
  }
}

extension StorageError {
  /// The error for bytes that were read and are wrong.
  init(mismatchAt path: String, _ detail: String) {
    self.init(.damaged, path: path, detail)
    isMismatch = true
  }

  /// Whether a wrong checksum has shown that the bytes are lost. A missing or short file and an I/O error may pass.
  package var provesLoss: Bool {
    guard code == .damaged else { return false }
    return isMismatch
      || isCorruption && (detail.contains("checksum mismatch") || detail.contains("CRC mismatch"))
  }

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

  /// Whether `StateStore.knownDamage` reports this damage until it is gone, provided that the pack belongs to the state.
  package var isTrackedDamage: Bool { file != nil || isPackDamage }
}
