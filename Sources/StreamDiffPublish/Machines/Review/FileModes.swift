/// Counts the files of a tree that other users cannot read, and those that everybody may write.
package struct FileModes: Sendable {
  /// The number of private files whose former modes stand for those of all.
  private static let sampleSize: Int = 32

  /// The number of regular files.
  package private(set) var files: Int = 0
  /// The files that others may not read, or cannot reach.
  package private(set) var privateFiles: [[UInt8]] = []
  package private(set) var writableFiles: [[UInt8]] = []
  /// The last directory that others cannot enter, unless one above it is closed too.
  private var closedDirectory: [UInt8]?

  package init() {}

  package static func isPrivate(file mode: UInt16) -> Bool { mode & 0o004 == 0 }
  package static func isClosed(directory mode: UInt16) -> Bool { mode & 0o001 == 0 }
  package static func isExecutable(_ mode: UInt16) -> Bool { mode & 0o111 != 0 }

  /// Takes the next directory or file in key order.
  package mutating func add(_ path: [UInt8], mode: UInt16, isDirectory: Bool) {
    let isHidden = closedDirectory.map { path.starts(with: $0) } == true
    if isDirectory {
      if !isHidden, !path.isEmpty, Self.isClosed(directory: mode) { closedDirectory = path }
      return
    }
    files += 1
    if isHidden || Self.isPrivate(file: mode) { privateFiles.append(path) }
    if mode & 0o002 != 0 { writableFiles.append(path) }
  }

  /// Evenly spaced private files; none unless most files are private.
  package var privateSample: [[UInt8]] {
    guard 2 * privateFiles.count > files else { return [] }
    let count = min(Self.sampleSize, privateFiles.count)
    return (0..<count).map { privateFiles[$0 * privateFiles.count / count] }
  }
}
