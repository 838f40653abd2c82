extension DeletionTally {
  /// Counts the files and links that a pull is about to remove.
  ///
  /// A round can end in the middle of a push, which adds the new name of a renamed file before it deletes the old one. Files
  /// therefore do not count if as many other files keep their content. If more keep it, the content is merely common.
  /// - Parameter kept: how many files stay although `staying` has lost them.
  func count(removing removed: [DirectoryEntry], keeping kept: Int, leaving staying: PendingContent)
    throws(SyncLocalError)
  {
    let (before, files) = (staying.content.files - kept, staying.files)
    guard files < before else { return }
    var names: [DirectoryRecord.Content: Int] = [:]
    for entry in removed where entry.kind != .directory { names[entry.record.content, default: 0] += 1 }
    let holders = staying.holders(of: names.keys)
    let lost = names.reduce(0) { lost, removed in
      let staying = holders[removed.key] ?? 0
      return lost + (staying > removed.value ? removed.value : removed.value - staying)
    }
    try count(from: min(before, files + lost), to: files, noun: "files")
  }
}
