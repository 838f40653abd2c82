import Glibc
import StreamDiffCore

/// The local side of a directory keyspace: a whole directory, or one file in it.
struct TreeLocation: Sendable {
  struct SingleFile: Sendable {
    /// The file's path in the keyspace.
    let name: [UInt8]
    let localName: [UInt8]

    /// The high half of the numbers in this file's temporary names. Pulls of different files can share a directory.
    var temporaryBase: UInt64 { UInt64(CRC32C(localName).rawValue) << 32 }

    /// The two numbers before it belong to the journal.
    var lockName: [UInt8] { TemporaryName.make(temporaryBase + 2) }

    func ownsTemporary(_ name: [UInt8]) -> Bool {
      TemporaryName.number(in: name).map { $0 >> 32 == temporaryBase >> 32 } == true && name != lockName
    }
  }

  /// The directory.
  let path: String
  let file: SingleFile?

  init(directory: String) {
    path = directory
    file = nil
  }

  /// Follows a symbolic link. The file need not exist.
  /// - Parameter name: the file's path in the keyspace.
  init(file given: String, named name: [UInt8]) throws(FileError) {
    guard given != StandardStream.name else {
      throw FileError(.refused, "--file needs the path of a file, not -; `get` prints a file of a keyspace")
    }
    var status = stat()
    var target = given
    if lstat(PathText.cString(given), &status) == 0, status.st_mode & S_IFMT != S_IFREG {
      guard let resolved = PathText.resolved(given), stat(PathText.cString(resolved), &status) == 0,
        status.st_mode & S_IFMT == S_IFREG
      else { throw Self.notRegular(given) }
      target = resolved
    }
    let (directory, localName) = PathText.split(target)
    guard !localName.isEmpty else { throw Self.notRegular(given) }
    try DirectoryKey.check(name)
    path = directory
    file = SingleFile(name: name, localName: localName)
  }

  private static func notRegular(_ path: String) -> FileError {
    FileError(.refused, path: path, "is not a regular file: name one, or omit --file for a directory")
  }
}
