/// The net change from a receiver's content to a target root, as far as the deletion guard needs it. A comparison, an
/// outline, decoded patches or a kept tree can fill it, and `Clearance` judges it.
///
/// It keeps a hash of each removed path, so that its memory does not depend on the length of names or the size of files.
package struct ChangePlan: Sendable {
  /// Identifies the content that a transfer leads to.
  package struct Target: Hashable, Sendable {
    package let root: Digest
    /// The root of the entire keyspace, if the receiver leaves out some of it and the source has named that root.
    private let completeRoot: Digest?

    package init(_ root: Digest, within completeRoot: Digest? = nil) {
      self.root = root
      self.completeRoot = completeRoot
    }

    /// A repository announces patches with the root of its entire version, and compares with the root of the wanted part.
    package func matches(_ other: Target) -> Bool {
      root == other.root || completeRoot != nil && completeRoot == other.completeRoot
    }
  }

  /// Hashes of paths, or of the keys of a plain keyspace.
  struct Removals: Sendable {
    /// Files and links, or lines.
    private(set) var files: Set<Int> = []
    private(set) var directories: Set<Int> = []
    /// The number of pages and pieces under each path.
    private var parts: [Int: Int] = [:]
    private var partCount: Int = 0

    var isEmpty: Bool { files.isEmpty && directories.isEmpty }
    var records: Int { files.count + directories.count + partCount }

    func contains(_ path: Int) -> Bool { files.contains(path) || directories.contains(path) }

    mutating func insert(_ path: Int, isDirectory: Bool) {
      if isDirectory { directories.insert(path) } else { files.insert(path) }
    }

    mutating func add(parts count: Int, of path: Int) {
      parts[path, default: 0] += count
      partCount += count
    }

    func subtracting(_ paths: some Sequence<Int>) -> Removals {
      var rest = self
      for path in paths where rest.contains(path) {
        rest.files.remove(path)
        rest.directories.remove(path)
        rest.partCount -= rest.parts.removeValue(forKey: path) ?? 0
      }
      return rest
    }

    /// The removals of this set that `other` lacks.
    func subtracting(_ other: Removals) -> Removals {
      other.isEmpty ? self : subtracting([files, directories].joined().lazy.filter(other.contains))
    }

    /// - Parameter other: has none of these paths.
    mutating func formUnion(_ other: Removals) {
      files.formUnion(other.files)
      directories.formUnion(other.directories)
      for (path, count) in other.parts { add(parts: count, of: path) }
    }
  }

  package let isDirectory: Bool
  /// `nil` if the caller does not know it. All such plans count as having the same target.
  package var target: Target?
  package var isTargetEmpty: Bool = false
  /// Whether the user has named one file as the source. It says nothing about other files, so it may replace only its predecessor.
  package var isTargetOneFile: Bool = false
  /// The files and links, or lines, that the receiver holds; `nil` while a comparison is still counting them.
  package var heldFiles: Int?
  /// The records, pages and pieces that the receiver of a directory holds.
  package var heldRecords: Int = 0

  private(set) var removals: Removals = Removals()
  /// The removed files whose content has a new name or a successor.
  private(set) var excusedFiles: Set<Int> = []

  package init(isDirectory: Bool) { self.isDirectory = isDirectory }

  /// The number of removed files and links, or lines, including the excused ones.
  package var removedFiles: Int { removals.files.count }
  package var removedRecords: Int { removals.records }

  /// Adds the removal of a file, link, directory or line.
  package mutating func remove(_ path: ArraySlice<UInt8>) {
    removals.insert(path.hashValue, isDirectory: isDirectory && (path.last ?? Self.slash) == Self.slash)
  }

  /// Adds the pages and pieces that go with a removed file.
  package mutating func remove(parts count: Int, of path: ArraySlice<UInt8>) {
    if count > 0 { removals.add(parts: count, of: path.hashValue) }
  }

  /// Stops counting a removed file, because it was renamed or has a successor.
  package mutating func excuse(_ path: ArraySlice<UInt8>) { excusedFiles.insert(path.hashValue) }

  /// Whether a file is removed, and has neither a new name nor a successor.
  package func loses(_ path: ArraySlice<UInt8>) -> Bool {
    removals.files.contains(path.hashValue) && !excusedFiles.contains(path.hashValue)
  }

  /// Whether the receiver holds nothing but one file, and that file has a new name or a successor.
  var replacesOnlyFile: Bool {
    heldFiles == 1 && removals.directories.isEmpty && removals.files == excusedFiles
  }

  /// The paths that do not count. If a file has moved, the removed directories may have moved too.
  var excused: Set<Int> { excusedFiles.isEmpty ? [] : excusedFiles.union(removals.directories) }

  private static let slash: UInt8 = UInt8(ascii: "/")
}
