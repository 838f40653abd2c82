package import StreamDiffCore

/// Finds the earlier versions that have the files of a client's base. A build cache rarely equals a version exactly, so the search
/// goes file by file. Versions are named by their positions.
package struct VersionSearch: Sendable {
  /// Each version that supplies files needs its tree.
  private static let maximumVersions: Int = 4

  /// For each version, the paths to take from it.
  package private(set) var found: [Int: [[UInt8]]] = [:]
  /// The versions that have matched come first.
  private var order: [Int]
  private var named: Set<[UInt8]> = []
  /// The memory that paths may still take, and the failed lookups after which only the likeliest version is tried.
  private var left: (bytes: Int, misses: Int) = (64 << 20, 20_000)

  /// - Parameter roots: those of the earlier versions, the newest first.
  /// - Returns: `nil` if they cannot serve this offer.
  package init?(for offer: PatchOffer, among roots: [Digest], at receiver: Hello) {
    let exact = roots.firstIndex(of: offer.base)
    // A partial patch suits a resumed draft better, because it leaves out the files that have arrived.
    let searchesFiles = receiver.kind == .directory && receiver.draft != .resumed && !roots.isEmpty
    guard offer.mayUseVersion, exact != nil || searchesFiles else { return nil }
    order = exact.map { [$0] } ?? Array(roots.indices)
  }

  package var likeliest: Int { order[0] }

  /// - Parameter matches: whether a version has at this path what the base has.
  /// - Returns: whether one has.
  package mutating func find(_ path: [UInt8], matches: (Int) -> Bool) -> Bool {
    left.bytes -= path.count + 64
    guard left.bytes >= 0, named.insert(path).inserted else { return false }
    let tried = order.prefix(left.misses <= 0 ? 1 : found.count == Self.maximumVersions ? found.count : .max)
    let position = tried.firstIndex(where: matches)
    left.misses -= position ?? tried.count
    guard let position else { return false }
    order.insert(order.remove(at: position), at: 0)
    found[likeliest, default: []].append(path)
    return true
  }
}
