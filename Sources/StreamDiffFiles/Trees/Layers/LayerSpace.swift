import StreamDiffCore

/// Counts the changes that a server decodes into layers. The layers may share a disk with the store, whose log and state
/// must still have space for the same bytes.
///
/// The server compares instead if the changes exceed half of the space above its disk floor.
struct LayerSpace: Sendable {
  /// Output between two checks of the disk.
  private static let checkBytes = 4 << 20

  /// The keys and values that the layers hold, in bytes, and their size at the last check of the disk.
  private var heldBytes = 0
  private var checkedBytes = 0

  /// - Parameter freeBytes: the disk space that writes may still take.
  mutating func reserve(for change: RootPatchChange, freeBytes: () -> Int) throws(NoSpoolSpace) {
    heldBytes += change.key.count
    if case .bytes(let value)? = change.put?.value { heldBytes += value.count }
    guard heldBytes - checkedBytes >= Self.checkBytes else { return }
    checkedBytes = heldBytes
    guard heldBytes <= freeBytes() / 2 else { throw NoSpoolSpace() }
  }
}
