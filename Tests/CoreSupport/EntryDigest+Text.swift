import StreamDiffCore

extension EntryDigest {
  static func of(_ key: [UInt8], _ value: [UInt8]) -> Digest {
    var hash = SHA256()
    return of(key: key, value: value, using: &hash)
  }
}
