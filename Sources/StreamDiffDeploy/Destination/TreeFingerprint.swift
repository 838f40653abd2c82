import Glibc
import StreamDiffCore

/// A hash of the status of a tree's sealed entries. While it stays the same, another `TreeInspection` would find nothing new.
/// A comparison takes one system call for each entry, and allocates only for directories. Calls block.
struct TreeFingerprint: Sendable {
  /// Consecutive entries of one directory.
  private struct Run {
    let firstPath: [UInt8]
    /// Each name ends in NUL.
    var names: [CChar] = []
  }

  private let place: String
  private let sealFile: String
  private var runs: [Run] = []
  private var value: Int?

  /// - Returns: `nil` if the seal does not have the paths.
  init?(of tree: TreeName, at path: String, _ seal: TreeSeal) {
    guard let paths = seal.paths else { return nil }
    place = Deployment.path(of: tree.description, in: path)
    sealFile = TreeSeal.file(of: tree, at: path)
    var directory: ArraySlice<UInt8>?
    for entry in paths {
      let start = BytePath(entry).parent.count
      if exchange(&directory, with: entry[..<start]) != entry[..<start] { runs.append(Run(firstPath: entry)) }
      let name = entry.isEmpty ? [UInt8(ascii: ".")] : entry[start...].prefix { $0 != UInt8(ascii: "/") }
      runs[runs.count - 1].names += name.map { CChar(truncatingIfNeeded: $0) } + [0]
    }
    value = measure()
  }

  func isCurrent() -> Bool { value != nil && measure() == value }

  private func measure() -> Int? {
    guard let tree = try? RootedDirectory(opening: TreeLocation(directory: place)) else { return nil }
    var hasher = Hasher()
    Self.add(PathText.cString(sealFile), in: AT_FDCWD, to: &hasher)
    for run in runs {
      // The inspection reports a directory that is gone.
      guard let parent = try? tree.parent(of: run.firstPath).directory else { continue }
      defer { extendLifetime(parent) }
      run.names.withUnsafeBufferPointer { names in
        guard var name = names.baseAddress else { return }
        let end = name + names.count
        while name < end {
          Self.add(name, in: parent.descriptor, to: &hasher)
          name += strlen(name) + 1
        }
      }
    }
    return hasher.finalize()
  }

  private static func add(_ name: UnsafePointer<CChar>, in directory: CInt, to hasher: inout Hasher) {
    var status = stat()
    guard fstatat(directory, name, &status, AT_SYMLINK_NOFOLLOW) == 0 else { return hasher.combine(errno) }
    hasher.combine(status.st_mode)
    // A directory's times change with the files that the application adds.
    guard status.st_mode & S_IFMT != S_IFDIR else { return }
    // The stamp's own hash has only the inode.
    let stamp = FileStamp(status)
    hasher.combine(status.st_ino)
    hasher.combine(stamp.size)
    hasher.combine(stamp.modified)
    hasher.combine(stamp.changed)
  }
}
