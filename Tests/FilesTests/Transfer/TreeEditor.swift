import Simulator
@testable import FilesSupport

/// Makes versions of a small directory tree from a seed. Few names are in use, so that files often take the name of
/// another file or of a directory.
struct TreeEditor {
  /// `a-` sorts between `a` and `a/`.
  private static let names = ["a", "a-", "b", "c"]

  var random: SeededRandom
  /// The content of each file, by path.
  private(set) var files: [String: [UInt8]] = [:]

  init(seed: UInt64) {
    random = SeededRandom(seed: seed)
    for _ in 0..<14 { put(content(), at: anyPath()) }
  }

  var tree: TreeFixture.Tree {
    var tree = files.mapValues { TreeFixture.Node.file($0, mode: $0.count % 3 == 0 ? 0o600 : 0o644) }
    for path in files.keys {
      for slash in path.indices where path[slash] == "/" {
        tree[String(path[..<slash])] = .directory(mode: 0o755)
      }
    }
    return tree
  }

  /// Makes a few changes.
  mutating func edit() {
    for _ in 0...random.below(4) {
      let paths = files.keys.sorted().shuffled(using: &random)
      guard let path = paths.first, let bytes = files[path] else { return put(content(), at: anyPath()) }
      switch random.below(8) {
      case 0: files[path] = bytes + content()
      case 1: put(content(), at: anyPath())
      case 2: rotate(Array(paths.prefix(2 + random.below(3))), first: content())
      case 3: rotate(Array(paths.prefix(2 + random.below(4))), first: nil)
      case 4: swap(anyPath(), anyPath())
      case 5:
        // The file keeps its first pieces, and a copy has its old version.
        files[path] = bytes + content()
        put(bytes, at: anyPath())
      case 6:
        files[path] = nil
        let parent = path.split(separator: "/").dropLast().joined(separator: "/")
        put(bytes, at: parent.isEmpty || random.oneIn(2) ? path + "/b" : parent)
      default:
        files[path] = nil
        put(bytes, at: anyPath())
      }
    }
  }

  /// One in five has several pieces.
  private mutating func content() -> [UInt8] {
    let count = random.oneIn(5) ? 20_000 + random.below(20_000) : 8 + random.below(40)
    return random.bytes(count)
  }

  private mutating func anyPath() -> String {
    let depth = 1 + random.below(3)
    return (0..<depth).map { _ in Self.names[random.below(Self.names.count)] }.joined(separator: "/")
  }

  /// Writes a file, and deletes what is in its way.
  private mutating func put(_ bytes: [UInt8], at path: String) {
    files = files.filter { !path.hasPrefix($0.key + "/") && !$0.key.hasPrefix(path + "/") }
    files[path] = bytes
  }

  /// Moves each file to the next path. The first path gets `first`, or else the content of the last.
  private mutating func rotate(_ paths: [String], first: [UInt8]?) {
    let contents = paths.compactMap { files[$0] }
    for (path, bytes) in zip(paths, [first ?? contents[contents.count - 1]] + contents) {
      files[path] = bytes
    }
  }

  /// Exchanges two files or directories. If one does not exist, the other is renamed.
  private mutating func swap(_ one: String, _ other: String) {
    let before = files.sorted { $0.key < $1.key }
    func isUnder(_ path: String, _ name: String) -> Bool { path == name || path.hasPrefix(name + "/") }
    files = files.filter { !isUnder($0.key, one) && !isUnder($0.key, other) }
    for (from, to) in [(one, other), (other, one)] {
      for (path, bytes) in before where isUnder(path, from) {
        put(bytes, at: to + String(path.dropFirst(from.count)))
      }
    }
  }
}
