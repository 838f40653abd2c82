/// Where a transfer may keep temporary files: in `TMPDIR`, or else on the disk that takes the result. Calls block.
package struct SpoolSpace: Sendable {
  package struct Place: Sendable {
    /// `nil` for `TMPDIR`.
    package let directory: String?
    /// The bytes that the files may take.
    package var room: UInt64
  }

  /// `TMPDIR` alone.
  package static let temporary: SpoolSpace = SpoolSpace(home: nil)
  /// What a file of waiting operations may need.
  private static let operationsBytes: Int = 128 << 20

  private let home: String?
  private let limit: @Sendable () -> Int

  /// - Parameters:
  ///   - home: a directory on the result's disk.
  ///   - freeBytes: reads how much of that disk may be used, if that is less than its free space.
  package init(home: String?, freeBytes: @escaping @Sendable () -> Int = { .max }) {
    (self.home, limit) = (home, freeBytes)
  }

  /// For a result at `path`, which may be a file, or not exist yet.
  package init(near path: String) {
    var directory = path
    while !PathText.exists("\(directory)/."), PathText.split(directory).directory != directory {
      directory = PathText.split(directory).directory
    }
    self.init(home: directory)
  }

  /// Creates an unnamed file where `bytes` fit best.
  package func makeFile(for bytes: Int) throws(FileError) -> SpillFile {
    try SpillFile(in: home == nil ? nil : place(for: bytes, result: 0).directory)
  }

  /// The space that the result may take; 0 if the directory is not writable.
  package var freeBytes: UInt64 { home.map { min(Self.freeBytes(in: $0), UInt64(clamping: limit())) } ?? 0 }

  /// The directory for a session's waiting operations.
  package var directoryForOperations: String? {
    home == nil ? nil : place(for: Self.operationsBytes, result: 0).directory
  }

  /// Takes `TMPDIR` if half of its free space suffices, and otherwise the place with more space.
  /// - Parameter result: the bytes that must stay free on the result's disk.
  package func place(for bytes: Int, result: Int) -> Place {
    let temporary = Place(directory: nil, room: Self.freeBytes(in: nil) / 2)
    guard temporary.room < bytes, let home else { return temporary }
    let free = freeBytes
    let room = free - min(free, UInt64(result))
    return room > temporary.room ? Place(directory: home, room: room) : temporary
  }

  private static func freeBytes(in directory: String?) -> UInt64 {
    (try? SpillFile(in: directory).freeBytes) ?? 0
  }
}

/// The decoded changes of a patch do not fit the disk.
package struct NoSpoolSpace: Error, CustomStringConvertible {

  package init() {}
  package var description: String {
    "neither TMPDIR nor the destination's disk has space for the decoded changes"
  }
}
