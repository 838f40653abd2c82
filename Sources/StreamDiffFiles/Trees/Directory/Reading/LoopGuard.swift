import Glibc
import StreamDiffCore

/// Keeps a walk that follows links finite.
///
/// A link that is switched during such a walk can mix two trees in one push.
struct LoopGuard {
  /// The most paths by which a walk enters one directory. Without a limit, n directories with two links each to the next one
  /// would yield 2ⁿ paths.
  private static let maximumPaths = 1000

  /// The directories of the walk, by path.
  private var identities: [[UInt8]: FileStamp.Identity] = [:]
  private var visits: [FileStamp.Identity: Int] = [:]
  /// The top directory and those above it.
  private var enclosing: Set<FileStamp.Identity> = []

  /// Call this before a directory becomes part of the walk.
  /// - Throws: `.io` if the directory holds its own path; `.tooLarge` beyond `maximumPaths`.
  mutating func enter(_ directory: FoundEntry, of tree: RootedDirectory) throws(FileError) {
    let identity = directory.stamp.identity
    guard try !encloses(identity, directory.path, in: tree) else {
      throw FileError(
        .io, path: tree.display(directory.path),
        "leads into a loop, back to a directory that holds it: repair the link, or --exclude it")
    }
    visits[identity, default: 0] += 1
    guard visits[identity, default: 0] <= Self.maximumPaths else {
      throw FileError(
        .tooLarge, path: tree.display(directory.path),
        "over \(Self.maximumPaths) paths lead to this directory: --exclude some of the links")
    }
    identities[directory.path] = identity
  }

  private mutating func encloses(_ identity: FileStamp.Identity, _ path: [UInt8], in tree: RootedDirectory)
    throws(FileError) -> Bool
  {
    var parent = BytePath(path).parent
    while !parent.isEmpty {
      // A walk over a part of the tree has not entered the directories above that part.
      if identities[parent] == nil { identities[parent] = FileStamp(try tree.status(of: parent)).identity }
      if identities[parent] == identity { return true }
      parent = BytePath(parent).parent
    }
    if enclosing.isEmpty { findEnclosing(tree.root) }
    return enclosing.contains(identity)
  }

  /// A link such as `..` is a loop too. Knowing that at once keeps the walk out of the top directory's neighbours.
  private mutating func findEnclosing(_ top: OpenFile) {
    var directory = top
    while let status = try? directory.status(path: ""), enclosing.insert(FileStamp(status).identity).inserted
    {
      let descriptor = openat(directory.descriptor, "..", RootedDirectory.pathOnly | O_CLOEXEC)
      guard descriptor >= 0 else { return }
      directory = OpenFile(owning: descriptor)
    }
  }
}
