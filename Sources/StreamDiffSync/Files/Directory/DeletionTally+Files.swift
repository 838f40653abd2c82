import StreamDiffCore

extension DeletionTally {
  /// Counts the files and links that a pull is about to remove.
  ///
  /// A round can end in the middle of a push, which adds the new name of a renamed file before it deletes the old one. Files
  /// therefore do not count if as many other files keep their content. If more keep it, the content is merely common.
  func count(removing removed: [DirectoryEntry], from before: Int, leaving staying: [DirectoryEntry])
    throws(SyncLocalError)
  {
    let files = staying.filter { $0.kind != .directory }
    guard files.count < before else { return }
    var names: [DirectoryRecord.Content: (removed: Int, staying: Int)] = [:]
    for entry in removed where entry.kind != .directory {
      names[entry.record.content, default: (0, 0)].removed += 1
    }
    for entry in files { names[entry.record.content]?.staying += 1 }
    let lost = names.values.reduce(0) {
      $0 + ($1.staying > $1.removed ? $1.removed : $1.removed - $1.staying)
    }
    try count(from: min(before, files.count + lost), to: files.count, noun: "files")
  }
}
