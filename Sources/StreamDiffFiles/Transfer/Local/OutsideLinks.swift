import StreamDiffCore

/// Compares the hard links of a partial copy whose first name the copy leaves out.
///
/// The keyspace's record of a hard link names the first path of its inode. In the copy, the first of the included paths takes
/// that role.
struct OutsideLinks {
  private let exclusions: Exclusions
  /// For each first name that is left out, the first included name.
  private var firstIncluded: [[UInt8]: [UInt8]] = [:]
  /// The paths whose two records differ in nothing but the first name.
  private var candidates: [(path: [UInt8], storedFirst: [UInt8], localFirst: [UInt8])] = []

  init(without exclusions: Exclusions) { self.exclusions = exclusions }

  /// Takes the paths whose records differ, in any order, and ignores those that are no such links.
  mutating func add(_ path: [UInt8], stored: DirectoryRecord, local: DirectoryRecord?) {
    guard let first = stored.attributes?.firstName, exclusions.contains(first) else { return }
    if firstIncluded[first].map({ KeyOrder.precedes(path, $0) }) ?? true { firstIncluded[first] = path }
    var renamed = local
    renamed?.attributes?.firstName = first
    if renamed == stored { candidates.append((path, first, local?.attributes?.firstName ?? path)) }
  }

  /// The paths that are as a pull would leave them.
  var equal: Set<[UInt8]> {
    Set(candidates.filter { $0.localFirst == firstIncluded[$0.storedFirst] }.map(\.path))
  }
}
