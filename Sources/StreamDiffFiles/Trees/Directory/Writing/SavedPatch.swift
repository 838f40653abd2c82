import Glibc
import StreamDiffCore

/// The bytes of a large patch that have arrived, so that a pull can continue it after a kill. The file has the name of a
/// partial file, which every release leaves out of its scans, and removes unless it can use it. Calls block.
///
///     identity of the patches, 32 bytes | their first bytes
///
/// It needs no sync: a decoder verifies each frame.
package struct SavedPatch: Sendable {
  /// A smaller patch is fetched again.
  static let leastBytes: UInt64 = 1 << 20

  let name: [UInt8]
  private let directory: String

  /// - Parameter base: the number in the name of the destination's journal.
  package init(in directory: String, base: UInt64 = 0) {
    (self.directory, name) = (directory, TemporaryName.make(base + 3))
  }

  private var path: String { "\(directory)/\(PathText.string(name))" }

  /// The file that an earlier pull of this user has left, and how far it reaches.
  func reopen() -> (file: SpillFile, position: PatchPosition)? {
    guard let file = OpenFile.opening(path, O_RDWR | O_NOFOLLOW | O_NONBLOCK), let status = file.ownStatus,
      status.st_nlink == 1,
      let bytes = try? file.bytes(at: 0, count: Digest.byteCount), bytes.count == Digest.byteCount
    else { return nil }
    let position = PatchPosition(
      patches: Digest(copying: bytes.span.bytes), offset: UInt64(status.st_size) - UInt64(Digest.byteCount))
    return (SpillFile(file, path: path), position)
  }

  /// Replaces the file by an empty one for other patches.
  /// - Returns: `nil` if they are small, or would take over a quarter of the free space.
  func create(for patches: Digest, of byteCount: UInt64) -> SpillFile? {
    remove()
    guard byteCount >= Self.leastBytes, byteCount <= fileSizeLimit / 2,
      byteCount <= SpoolSpace(home: directory).freeBytes / 4,
      let file = OpenFile.opening(path, O_RDWR | O_CREAT | O_EXCL)
    else { return nil }
    guard (try? file.write(patches.bytes, at: 0, path: path)) != nil else {
      remove()
      return nil
    }
    return SpillFile(file, path: path)
  }

  var exists: Bool { PathText.exists(path) }

  package func remove() { unlink(PathText.cString(path)) }
}
