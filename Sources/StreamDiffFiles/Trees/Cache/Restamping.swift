import StreamDiffCore

extension DirectoryContent {
  /// The content with the present stamps of its files, for the scan cache of a deployment.
  ///
  /// A file stays known if a pull has just written it, or if its inode, size and modification time are as they were. An
  /// ordinary destination cannot assume that much, but no program sees a deployed tree before it is complete. An edit after
  /// this call changes the stamp as usual. The download of an archive may link files, so a new change time then means a read.
  /// - Parameters:
  ///   - unknown: files that the next scan must read.
  ///   - keepsKnown: whether no known file has gained or lost a name since the scan, so that its stamp still holds.
  func restamped(in directory: RootedDirectory, except unknown: Set<[UInt8]>, keepsKnown: Bool = false)
    -> DirectoryContent
  {
    var entries = Array(entries)
    let hasStamps = StampTrust.isReliable(directory.root)
    for index in entries.indices where entries[index].kind == .file {
      if keepsKnown, entries[index].isCacheable, !unknown.contains(entries[index].path) { continue }
      let entry = entries[index]
      entries[index].isCacheable = false
      guard hasStamps, !unknown.contains(entry.path), let status = try? directory.status(of: entry.path),
        // A pull may have restored only some of the extended attributes of a file that it wrote.
        entry.stamp?.hasSameData(as: status) ?? entry.attributes?.extended.isEmpty ?? true,
        keepsKnown || entry.stamp == nil || entry.stamp == FileStamp(status)
      else { continue }
      entries[index].stamp = FileStamp(status)
      entries[index].isCacheable = true
    }
    return hasExtras ? DirectoryContent(entries) : DirectoryContent(entries, refreshing: tree)
  }
}
