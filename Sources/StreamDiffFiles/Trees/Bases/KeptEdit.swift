import Glibc
import StreamDiffCore

/// Turns an outdated file of a `KeptBase` into the next version of its path, by overwriting the pieces that differ.
///
/// The other pieces are not read. If one of them is damaged, the patch that needs it fails, and that push copies the whole file.
struct KeptEdit {
  /// The name of the outdated file in the copy.
  let name: [UInt8]
  /// The pieces of the new version that the file lacks at their offsets.
  let pieces: [FileContent.Piece]

  /// Blocks.
  /// - Parameters:
  ///   - missing: the files that the copy needs, by their names in it.
  ///   - outdated: the names that it no longer needs. Each edit removes one.
  ///   - former: loads the copy's index.
  /// - Returns: an edit for each name of `missing` for which that pays.
  static func plan(
    for missing: [[UInt8]: DirectoryEntry], taking outdated: inout Set<[UInt8]>, in directory: OpenFile,
    former: () -> DirectoryContent?
  ) -> [[UInt8]: KeptEdit] {
    let large = missing.filter { $0.value.file?.size ?? 0 >= CopyPolicy.leastEditedBytes }
    guard !large.isEmpty, let former = former() else { return [:] }
    var edits: [[UInt8]: KeptEdit] = [:]
    for (name, entry) in large {
      guard let new = entry.file, let old = former.entry(entry.path)?.file,
        let edit = KeptEdit(from: old, to: new, in: directory), outdated.remove(edit.name) != nil
      else { continue }
      edits[name] = edit
    }
    return edits
  }

  private init?(from old: FileContent, to new: FileContent, in directory: OpenFile) {
    var rest = old.pieces[...]
    let pieces = new.pieces.filter { piece in
      rest = rest.drop { $0.offset < piece.offset }
      return rest.first?.offset != piece.offset || rest.first?.digest != piece.digest
    }
    let unchanged = new.size - pieces.reduce(0) { $0 + UInt64($1.length) }
    guard CopyPolicy.isWorthEditing(from: old.size, to: new.size, unchangedBytes: unchanged) else {
      return nil
    }
    let name = old.keptName
    // Another copy may share it. A tool that removes duplicates may even have linked it to one of the user's files.
    guard let status = directory.status(ofEntry: name[...]),
      status.isFile, status.st_nlink == 1, status.st_size == old.size
    else { return nil }
    self.name = name
    self.pieces = pieces
  }
}
