import Glibc
import StreamDiffCore

/// Refuses the files of a source that are the command's credentials, or private keys beside one of its CA files.
///
/// Like `LinkResolver`, it knows them by their inodes, so no linked directory or hard link hides one. Each call looks them up
/// anew, because keys are issued and renewed while a push follows its source. All functions block.
struct CredentialCheck: Sendable {
  /// A file beside a CA file.
  private struct Neighbor {
    let path: String
    let name: [UInt8]
    let authority: String
  }

  /// In a directory with more entries, only files with the names of keys are read, so that a CA file in a directory of data
  /// does not defeat the scan cache.
  private static let maximumNeighbors: Int = 1000

  let inputs: [PullInput]
  let client: any PushClient
  let isRelease: Bool

  /// - Parameter tree: `nil` for a file of NDJSON.
  func check(_ found: [FoundEntry], in tree: TreeLocation?) throws(ClientFailure) {
    guard found.contains(where: { $0.kind == .file }) else { return }
    var own: [FileStamp.Identity: String] = [:]
    var neighbors: [FileStamp.Identity: [Neighbor]] = [:]
    var ownSizes: Set<UInt64> = []
    var listed: Set<String> = []
    for input in inputs {
      if input.isSecret, let stamp = Self.stamp(ofFile: input.path) {
        own[stamp.identity] = input.name
        ownSizes.insert(stamp.size)
      }
      guard input.isAuthority else { continue }
      for directory in Self.directories(of: input.path) where listed.insert(directory).inserted {
        for (identity, neighbor) in Self.neighbors(of: input.path, in: directory) {
          neighbors[identity, default: []].append(neighbor)
        }
      }
    }
    var exposed: [ExposedCredential] = []
    var mayBeCopies: [FoundEntry] = []
    for entry in found where entry.kind == .file {
      if let name = own[entry.stamp.identity] {
        exposed.append(ExposedCredential(path: entry.path, kind: .own(name)))
      } else if let key = neighbors[entry.stamp.identity]?.first(where: Self.holdsKey) {
        let authority = printable(PathText.bytes(key.authority))
        exposed.append(ExposedCredential(path: entry.path, kind: .besideAuthority(authority)))
      } else if !isRelease,
        ownSizes.contains(entry.bytes) || SecretFile.sign(of: entry.path, size: entry.bytes) != nil
      {
        mayBeCopies.append(entry)
      }
    }
    if let tree { exposed += copies(among: mayBeCopies, in: tree) }
    guard !exposed.isEmpty else { return }
    let directory = tree?.file == nil ? tree?.path : nil
    throw ClientFailure(.refused, ExposedCredential.refusal(of: exposed, in: directory, isRelease: isRelease))
  }

  /// The scan of a release searches all files. A push searches only these, so that a new token leaves its scan cache valid.
  private func copies(among entries: [FoundEntry], in tree: TreeLocation) -> [ExposedCredential] {
    guard !entries.isEmpty, let search = client.secretSearch() else { return [] }
    return entries.compactMap { entry in
      let content = Self.content(of: "\(tree.path)/\(PathText.string(tree.file?.localName ?? entry.path))")
      return search.find(in: content.span.bytes).map { ExposedCredential(path: entry.path, kind: $0) }
    }
  }

  /// Checks a source that is a file of NDJSON.
  func check(linesIn path: String) throws(ClientFailure) {
    guard let status = PathText.status(path) else { return }
    try check([FoundEntry(PathText.bytes(path), status, isArchive: false)], in: nil)
  }

  /// - Returns: `nil` unless the path leads to a regular file.
  private static func stamp(ofFile path: String) -> FileStamp? {
    guard let status = PathText.status(path), status.isFile else { return nil }
    return FileStamp(status)
  }

  /// The directory of a path, and that of the file to which it leads.
  private static func directories(of path: String) -> [String] {
    let paths: [String] = [path, PathText.resolved(path) ?? path]
    return paths.compactMap { PathText.resolved(PathText.split($0).directory) }
  }

  private static func neighbors(of authority: String, in directory: String)
    -> [(FileStamp.Identity, Neighbor)]
  {
    guard let tree = try? RootedDirectory(directory: directory),
      let names = try? tree.names(in: [])
    else { return [] }
    var neighbors: [(FileStamp.Identity, Neighbor)] = []
    for name in names where names.count <= maximumNeighbors || SecretFile.isKeyName(name[...]) {
      let path = "\(directory)/\(PathText.string(name))"
      guard let stamp = stamp(ofFile: path), stamp.size <= UInt64(SecretContent.maximumBytes) else {
        continue
      }
      neighbors.append((stamp.identity, Neighbor(path: path, name: name, authority: authority)))
    }
    return neighbors
  }

  private static func holdsKey(_ neighbor: Neighbor) -> Bool {
    let content = content(of: neighbor.path)
    let mayBeDER =
      neighbor.name[...].ends(with: ".key") && !content.isEmpty && !content.contains("-----BEGIN ".utf8)
    return mayBeDER || content.withUnsafeBytes(SecretContent.holdsKey)
  }

  /// - Returns: nothing for a file that cannot be read, since that is not sent either.
  private static func content(of path: String) -> [UInt8] {
    (try? OpenFile.opening(path, O_RDONLY | O_NONBLOCK)?.bytes(at: 0, count: SecretContent.maximumBytes))
      ?? []
  }
}
