import StreamDiffCore

/// The lengths, in pieces, at which a patch treats a file's list differently. Tests lower them.
package struct PieceListLimits: Sendable {
  /// A longer list is read by pages, or is built in an unnamed file. This has no effect on the bytes of a patch.
  package var held = RootPatchLimits.shortFilePieces
  /// The encoder only samples a longer list when it looks for a file's old path.
  package var short = RootPatchLimits.shortFilePieces
  /// The entries of a file with a longer list travel one by one.
  package var longest = RootPatchLimits.filePieces

  package init() {}
}
