import StreamDiffCore

/// Cuts a leader's entries before the first one that a follower cannot log.
extension Append {
  /// - Parameters:
  ///   - accepted: the greatest demand that the disk accepts.
  ///   - takesLevels: whether the directory's format permits feature levels.
  /// - Returns: whether entries were removed.
  mutating func limit(to accepted: SpaceDemand, takesLevels: Bool) -> Bool {
    guard accepted < .replication || !takesLevels else { return false }
    let first = entries.firstIndex { entry in
      if !takesLevels, Command.level(in: entry.encoded.head) != nil { return true }
      guard accepted < .replication else { return false }
      return ((try? Command(decoding: entry.encoded))?.spaceDemand ?? .newData) > accepted
    }
    if let first { entries.removeSubrange(first...) }
    return first != nil
  }
}
