package import StreamDiffCore

extension RestoreSource {
  /// The mode of the directory that was pushed to a keyspace. If the record is unreadable, the directory counts as private.
  /// - Returns: `nil` if the backup has no such records.
  package func topMode(of name: KeyspaceName, at version: VersionNumber?) async -> TopMode? {
    guard let reserved = manifest[.reserved] else { return topModes[name] }
    let wanted: [UInt8] = TopModeHistory.key(of: name)
    var stored: [UInt8] = []
    do {
      try await readBatches(of: reserved, meter: ScanMeter()) { batch in
        stored += try await FileThreads.run { () throws -> [UInt8] in
          var found: [UInt8] = []
          try batch { key, value, _ in
            guard key.withUnsafeBufferPointer({ $0.elementsEqual(wanted) }) else { return }
            found = value.withUnsafeBufferPointer { Array($0) }
          }
          return found
        }
      }
    } catch {
      return .closed
    }
    return TopModeHistory(decoding: stored).mode(of: version?.rawValue)
  }
}
