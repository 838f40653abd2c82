import Glibc
import StreamDiffCore

/// The local side of a directory keyspace: a whole directory, or one file in it.
package struct TreeLocation: Sendable {
  package struct SingleFile: Sendable {
    /// The file's path in the keyspace.
    package let name: [UInt8]
    package let localName: [UInt8]

    /// The high half of the numbers in this file's temporary names. Pulls of different files can share a directory.
    package var temporaryBase: UInt64 { UInt64(CRC32C(localName).rawValue) << 32 }

    /// The two numbers before it belong to the journal.
    package var lockName: [UInt8] { TemporaryName.make(temporaryBase + 2) }

    package func ownsTemporary(_ name: [UInt8]) -> Bool {
      TemporaryName.number(in: name).map { $0 >> 32 == temporaryBase >> 32 } == true && name != lockName
    }
  }

  /// The directory.
  package let path: String
  package let file: SingleFile?
  /// Set for a source or a base whose links stand for their targets.
  package private(set) var copiedLinks: CopiedLinks?
  /// What a scan of this location must not find in a file.
  package var secrets: SecretSearch?
  /// Whether a scan of this location also looks for the keys and tokens of others.
  package var isReleased: Bool = false
  /// Whether a scan of this location asks for each file that it reads whether it is open for writing.
  package var asksForWriters: Bool = false
  /// The directory to which `path` led when it was pinned. Without it, each use resolves `path` again.
  private var pin: OpenFile?

  package init(directory: String) {
    path = directory
    file = nil
  }

  /// Follows a symbolic link. The file need not exist.
  /// - Parameter name: the file's path in the keyspace.
  package init(file given: String, named name: [UInt8]) throws(FileError) {
    guard given != StandardStream.name else {
      throw FileError(.refused, "--file needs the path of a file, not -; `get` prints a file of a keyspace")
    }
    var status = stat()
    var target = given
    if lstat(PathText.cString(given), &status) == 0, !status.isFile {
      guard let resolved = PathText.resolved(given), stat(PathText.cString(resolved), &status) == 0,
        status.isFile
      else { throw Self.notRegular(given) }
      target = resolved
    }
    let (directory, localName) = PathText.split(target)
    guard !localName.isEmpty else { throw Self.notRegular(given) }
    try DirectoryKey.check(name)
    path = directory
    file = SingleFile(name: name, localName: localName)
  }

  /// Resolves the path once. The result keeps leading to the same directory, whatever happens to its names.
  /// - Parameter creating: creates a missing directory, unless the location is a file in it.
  package func pinned(creating: Bool = false) throws(FileError) -> TreeLocation {
    if creating, file == nil, mkdir(PathText.cString(path), 0o777) != 0, errno != EEXIST {
      throw .system("mkdir", path: path)
    }
    var pinned = self
    pinned.pin = try openDirectory(RootedDirectory.pathOnly)
    return pinned
  }

  /// - Parameter links: `nil` keeps links as links.
  package func copying(_ links: CopiedLinks?) -> TreeLocation {
    var location = self
    location.copiedLinks = links
    return location
  }

  /// The path of the directory, or of the single file.
  package var shownPath: String { file.map { "\(path)/\(PathText.string($0.localName))" } ?? path }

  /// The location without its pin, which would keep the file system from being unmounted.
  package var unpinned: TreeLocation {
    var location = self
    location.pin = nil
    return location
  }

  /// - Parameter access: `O_RDONLY` or `O_PATH`.
  package func openDirectory(_ access: Int32) throws(FileError) -> OpenFile {
    defer { withExtendedLifetime(pin) {} }
    let name = PathText.cString(pin == nil ? path : ".")
    let descriptor = openat(pin?.descriptor ?? AT_FDCWD, name, access | O_DIRECTORY | O_CLOEXEC)
    guard descriptor >= 0 else { throw .system("open", path: path) }
    return OpenFile(owning: descriptor)
  }

  /// Whether `path` no longer leads to the pinned directory.
  package var isSuperseded: Bool {
    guard let pinned = try? pin?.status(path: path) else { return false }
    return PathText.status(path).map { FileStamp($0).identity } != FileStamp(pinned).identity
  }

  private static func notRegular(_ path: String) -> FileError {
    FileError(.refused, path: path, "is not a regular file: name one, or omit --file for a directory")
  }
}
