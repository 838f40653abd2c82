/// Bounds of the patch format. A decoder refuses what exceeds them.
package enum RootPatchLimits {
  /// The encoded plan of one frame, in bytes.
  package static let planBytes = 4 << 20
  /// The steps of one frame, and its runs of base pieces. They bound the memory of a decoded plan.
  package static let steps = 32 << 10
  /// The keys of one frame's plan, in bytes, with their shared beginnings written out.
  package static let keyBytes = 2 << 20
  /// The new values of one frame, in bytes.
  package static let dataBytes = 4 << 20
  /// The base content against which one frame is compressed, in bytes.
  package static let prefixBytes = 8 << 20
  /// The pieces of a file whose list is derived. No directory has a larger file.
  package static let filePieces = 8 << 20
  /// The pieces of a list that fits in memory: about 9 GiB of content.
  package static let shortFilePieces = 1 << 20
}
